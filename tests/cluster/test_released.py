"""Folders that a released Lepton wrote open whole: the chain, the vault, what was fetched, and the models.

Each archive in `released/` is a stopped network of four hospitals, named after the commit that wrote it.
"""

import asyncio
import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from node.api import Member
from node.app.member import keep_cards
from node.app.settings import read_settings
from node.edge.transport import free_port

pytestmark = pytest.mark.slow

RELEASED = sorted((Path(__file__).parent / "released").glob("*.tar.xz"))
MEMBERS = ("budapest", "cleveland", "long_beach", "zurich_basel")
HEAD = "b83487d8434e7b8a33dc6264970258649b945d5402242988e7e935c1b803bee3"
PROBABILITIES = [0.9617158521508721, 0.7904349184440436, 0.5112305204613151]
"""What the released program gave for the first rows."""


def lepton(*words: object) -> str:
    """What the command prints; it must succeed."""
    command = [sys.executable, "-P", "-m", "node.cli", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(params=RELEASED, ids=lambda path: path.name.partition(".")[0])
def network(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """The network's folder."""
    with tarfile.open(request.param) as archive:
        # Python has such filters from 3.11.4 on.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    return tmp_path / "net"


def test_every_member_still_proves_its_whole_chain(network: Path) -> None:
    for member in MEMBERS:
        assert HEAD in lepton("--dir", network / member, "chain", "verify")


def test_data_sets_come_out_as_they_went_in(network: Path, tmp_path: Path) -> None:
    rows = (network / "cleveland" / "data" / "train.csv").read_bytes()

    lepton("--dir", network / "cleveland", "data", "extract", "patients", "--to", tmp_path / "own")
    lepton("--dir", network / "budapest", "data", "extract", "cleveland/patients", "--to", tmp_path / "fetched")

    assert (tmp_path / "own" / "train.csv").read_bytes() == rows
    assert (tmp_path / "fetched" / "train.csv").read_bytes() == rows


def test_models_answer_as_they_did(network: Path, tmp_path: Path) -> None:
    (model,) = (network / "cleveland" / "models").glob("*/round-3.safetensors")
    held_out = network / "held_out" / "cleveland.csv"

    lepton("model", "predict", "--model", model, "--data", held_out, "--json", tmp_path / "out.json")

    assert json.loads((tmp_path / "out.json").read_text())[:3] == pytest.approx(PROBABILITIES, abs=1e-12)


async def move_to_free_ports(network: Path) -> None:
    """The ports on the released cards may be taken on this machine."""
    for org in MEMBERS:
        address, settings = f"127.0.0.1:{free_port()}", network / org / "node.toml"
        settings.write_text(settings.read_text().replace(read_settings(network / org).listen, address))
        async with Member(network / org, say=print) as member:
            moved = await member.keys.change_addresses([address], card_out=network / f"{org}.json")
        for other in set(MEMBERS) - {org}:
            keep_cards(network / other, [moved.card])


async def test_the_members_go_on_together_with_contracts_that_they_did_not_have(network: Path, tools) -> None:
    await move_to_free_ports(network)
    site, task = tools.Site(network, MEMBERS), network / "task.toml"
    task.write_text('program = "statistics"\ndata = ["cleveland/patients"]\n')
    try:
        await site.start()
        found = await asyncio.to_thread(lepton, "--dir", network / "cleveland", "task", "run", task, "--json")
        statuses = await site.same_head()
    finally:
        site.stop()

    assert json.loads(found)["value"]["rows"] == 160
    assert statuses["budapest"]["head_digest"] in lepton("--dir", network / "budapest", "chain", "verify")
    assert statuses["budapest"]["head_digest"] != HEAD
    tools.assert_clean(site.logs())
