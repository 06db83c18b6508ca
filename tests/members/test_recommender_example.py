"""The recommender in `docs/examples` does what `docs/recommenders.md` says."""

import asyncio
import re
import runpy
import shutil
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import torch

import lepton
from node.app.authoring.drafts.script import draft_script
from node.base.findings.acceptance import FindingError, accepting
from node.base.messages import is_warning
from node.testing.cluster import Cluster
from tests.members.test_scripts import OWN_LAYERS, SETTINGS, finished
from tests.tools.examples import EXAMPLES

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

GUIDE = EXAMPLES.parent / "recommenders.md"
SHOPS = ["north", "east", "south", "west"]
AFRESH = "`customer.weight` will start afresh"


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```$", GUIDE.read_text(), re.MULTILINE | re.DOTALL)


def generate(*arguments):
    subprocess.run([sys.executable, "generate.py", *arguments], check=True)


def draft(folder):
    """Draft the job with the guide's metric, and with fixed seeds."""
    file = folder / "job.toml"
    with accepting(["shared-table:item.weight"]):
        result = draft_script(folder / "train.py", file, folder / "january/north.csv", files=[folder / "catalogue.txt"])
    (metric,) = blocks("toml")
    file.write_text(file.read_text().replace("[recipe]\n", f"[recipe]\nreproducible = true\n{metric}"))
    return file, result.notes


async def approve(member, client, job, data):
    """Approve with a copy in the member's folder, which needs no passphrase for the vault."""
    own = shutil.copy(data, member.folder.root / f"{data.parent.name}.csv")
    await client.programs.allow(job.id)
    return await client.jobs.approve(job.id, own)


@pytest.fixture
def example(tmp_path, monkeypatch):
    """The working directory, with the example and January's data."""
    folder = Path(shutil.copytree(EXAMPLES / "recommender", tmp_path / "example"))
    monkeypatch.chdir(folder)
    generate("january")
    return folder


def test_federated_model_beats_each_site_alone_without_warnings(example):
    file, notes = draft(example)

    result = lepton.simulate(file, [f"january/{shop}.csv" for shop in SHOPS], baselines=True, quiet=True)

    assert result.metric == "ndcg"
    assert list(filter(is_warning, notes)) == []
    assert result.warnings == ()
    for shop in SHOPS:
        assert result.best.scores[shop] > result.baselines.local[shop].scores[shop]


def test_averaged_customer_table_stops_the_draft_as_in_the_guide(example):
    script = example / "train.py"
    script.write_text(script.read_text().replace('exclude=["customer.weight"],', ""))
    shown = blocks("text")[0].removeprefix("lepton: ").removesuffix("...\n")

    with pytest.raises(FindingError, match=re.escape(shown)):
        draft(example)

    assert not list(example.glob("job*"))


@pytest.mark.usefixtures("forked_programs")
async def test_members_continue_with_more_customers(example):
    await asyncio.to_thread(generate, "february", "--customers", "800")
    file, _ = await asyncio.to_thread(draft, example)
    january = {"m1": example / "january/north.csv", "m2": example / "january/west.csv"}
    # West gains no customers, so its data stays the same.
    february = {**january, "m1": example / "february/north.csv"}

    async with Cluster(members=2, network="memory", settings=SETTINGS) as cluster, AsyncExitStack() as stack:
        clients = {org: await stack.enter_async_context(cluster[org].connect(say=print)) for org in january}
        north = clients["m1"]
        job = await north.jobs.propose(file)
        for org, client in clients.items():
            await approve(cluster[org], client, job, january[org])
        await finished(cluster, job)
        continued = await north.jobs.continue_from(job.id, rounds=2)
        approvals = {
            org: await approve(cluster[org], client, continued, february[org]) for org, client in clients.items()
        }
        await finished(cluster, continued)
        starts = {org: (await client.models.list(continued.id))[0] for org, client in clients.items()}
        await north.models.export(f"{continued.id}/2", example / "model.pt", accept=OWN_LAYERS)
        log = " ".join(await north.jobs.logs(continued.id))
        # East has as many customers as west, but they are other persons.
        await clients["m2"].models.evaluate(continued.id, january["m2"])
        with pytest.raises(FindingError, match=r"`customer\.weight` on other data"):
            await clients["m2"].models.evaluate(continued.id, example / "january/east.csv")

    assert AFRESH in " ".join(approvals["m1"].notes)
    assert AFRESH not in " ".join(approvals["m2"].notes)
    assert "restored the state of what `keep` lists" in log
    # Random recommendations have an NDCG of about 0.02.
    assert starts["m1"]["here"]["metrics"]["ndcg"] < 0.05
    assert starts["m2"]["here"]["metrics"]["ndcg"] > 0.1
    assert torch.load("model.pt")["customer.weight"].any(dim=1).sum() == 200


def test_item_table_reveals_what_only_west_sells(example, capsys):
    file, _ = draft(example)
    with pytest.warns(UserWarning, match="the export includes customer.weight"):
        lepton.simulate(file, [f"january/{shop}.csv" for shop in SHOPS], out="model.pt", accept=OWN_LAYERS, quiet=True)
    (example / "use.py").write_text("".join(blocks("python")))

    runpy.run_path("use.py")

    neighbours = capsys.readouterr().out.splitlines()[-1]
    assert neighbours.count("pets-") == 4
