"""Folders that a released Lepton wrote open whole: the chain, the vault, what was fetched, and the models.

Each archive in `released/` is a stopped network of four hospitals, named after the commit that wrote it. CI opens and
verifies every release, but starts daemons only for the newest. The release tier starts them for all.
The daemons of d1f2e36 were killed with SIGKILL in the middle of a round, so its ledgers still have write-ahead logs.
"""

import asyncio
import json
import shutil
import subprocess
import sys
import tarfile
from contextlib import suppress
from datetime import UTC, date, datetime
from pathlib import Path

import numpy as np
import pyarrow.csv
import pyarrow.parquet as pq
import pytest
from safetensors.numpy import load_file

from node.api import Member
from node.api.errors import NotAccepted
from node.app.admin.doctor import examine, gather
from node.app.admin.doctor.registry import LARGE_STORES, SMALL_STORES
from node.app.admin.integrity.stores import Stores, find_damage
from node.app.folder.card_extension import extend_card
from node.app.folder.creation import keep_cards
from node.app.folder.settings import Folder, read_settings
from node.app.folder.users import Users
from node.app.folder.vaults import open_vault
from node.app.text.timestamps import DAY_MS
from node.base.errors import ExplainedError
from node.edge.storage.identity import write_card
from node.edge.storage.votelog import FileVoteLog
from node.edge.transport import free_port
from node.ledger.contracts import membership
from node.ledger.protocol import LATEST, OLDEST_WORKING
from tests.tools.stopped_network import StoppedNetwork
from tests.tools.variants import in_release, sample

pytestmark = pytest.mark.usefixtures("forked_programs")

ARCHIVES = Path(__file__).parent / "released"
MEMBERS = ("budapest", "cleveland", "long_beach", "zurich_basel")
HEADS = {
    "ca06ee8": "b83487d8434e7b8a33dc6264970258649b945d5402242988e7e935c1b803bee3",
    "88e1904": "5f5b0a5a3fc4cb697a510a8ef38dbe7fd97af3d5959a8f8f8d01c08ab7338e0d",
    "cf12a14": "07c59a51a49a6f37f1fa43aa4d1fa918faeb33f4a8a7a69d253599d2face1ef8",
    "05d26f6": "41e8f4d87d75384fc517c9ca1b9e300e46a3d2111b6ad068944e2b0df3b395ac",
    "8f57c5c": "7f5e97afa8380d503b6d209ae24121347c39f1771b4ac3826cae6b20d94bea98",
    "d776710": "21ff174ad6b2a6b15e591a47bd7b9be6e9845d9e7ef59cd80b8c468cda8f1fba",
    "f1231de": "c81b7fac573f7b56b85b40888af3916d6942ef6f8ced594ad92dc130463257b4",
    "d1f2e36": "b6f6397b003e6b07ed2512b7971b71f8f50957f8c8989576cb1455e39e5a7e71",
}
"""The last block of each release, from the oldest to the newest."""
RELEASES = list(HEADS)
OLDEST = RELEASES[0]
NEWEST = RELEASES[-1]
PROTOCOLS = {
    "ca06ee8": 1,
    "88e1904": 1,
    "cf12a14": 2,
    "05d26f6": 3,
    "8f57c5c": 4,
    "d776710": 5,
    "f1231de": 6,
    "d1f2e36": 7,
}
MEMBER_FOLDERS = [
    (release, org) if org == "cleveland" or release == NEWEST else in_release(release, org)
    for release in RELEASES
    for org in MEMBERS
]
"""All members of a release have the same blocks, so CI replays only one member's copy of an older chain."""
PROBABILITIES = {
    "ca06ee8": [0.9617158521508721, 0.7904349184440436, 0.5112305204613151],
    "88e1904": [0.9617158521508721, 0.7904349184440436, 0.5112305204613151],
    "cf12a14": [0.9617158609290787, 0.790434760470178, 0.5112306619509283],
    "05d26f6": [0.9614849690669965, 0.7943198211294452, 0.615347026262643],
    "8f57c5c": [0.9614849337508728, 0.7943197432257617, 0.6153466806135178],
    "d776710": [0.9615785181487656, 0.7944049567823767, 0.614909969411505],
    "f1231de": [0.9615785445740742, 0.7944050346621385, 0.6149090308218634],
    "d1f2e36": [0.9615786590835439, 0.7944050541320755, 0.6149094542458677],
}
"""What each release predicted for the first rows."""
PROGRAM_PROBABILITIES = {
    "88e1904": [0.9922637297193085, 0.9222179961121453, 0.28924662009105145],
    "cf12a14": [0.9818775236388021, 0.8822639431459791, 0.36118371233299773],
    "05d26f6": [0.9851825858362773, 0.8784566421642122, 0.24241140315659201],
    "8f57c5c": [0.9851824605413317, 0.8784557130139551, 0.24240781279462148],
    "d776710": [0.9869119930650333, 0.8839273430142379, 0.20267061990761137],
    "f1231de": [0.9852789682283949, 0.8768729769661763, 0.2425069331979296],
    "d1f2e36": [0.9851079625640226, 0.8774525497154408, 0.23941474576092692],
}
EXPORTED_HEADS = {"d1f2e36": "27747c99dd3e486ee17d8c8f66910f0a6ae0f494302fe1d937527d4df3051c3b"}
"""The last block in `cleveland.chain`, which was exported before the last jobs ran."""
TREE_PROBABILITIES = [0.789459983302168, 0.7216751360040394, 0.5676125509946424]
FLOAT32_TOLERANCE = 1e-6
"""Neural and linear models compute in float32 (ε = 1.2e-7), and the order of their sums depends on the CPU."""
TRIAL_EXPIRES = date(2027, 12, 28)
"""The last day of the trial study in 05d26f6. Those of later releases last a few days longer."""
TERM_LEFT_MS_MIN = 100 * DAY_MS
"""With this much left of a certificate's term, no daemon renews it during a test."""
EARLY_ROUND = 8
"""The running job of each release has finished about 5 of its 40 rounds."""
MATCHED_ID = "N0070"
"""A client of both Cleveland and Budapest since d776710."""
NEW_DATA_SET = ("--name", "new", "--label", "New rows", "--purpose", "research", "--yes")


def since(first: str) -> list[str]:
    """This release and all later ones."""
    return RELEASES[RELEASES.index(first) :]


def lepton(*words: object) -> str:
    """What the command prints; it must succeed."""
    command = [sys.executable, "-P", "-m", "node.cli", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(params=sorted(path.name.partition(".")[0] for path in ARCHIVES.glob("*.tar.xz")))
def release(request: pytest.FixtureRequest) -> str:
    return request.param


def extract(release: str, folder: Path) -> Path:
    with tarfile.open(ARCHIVES / f"{release}.tar.xz") as archive:
        archive.extractall(folder)
    return folder / "net"


@pytest.fixture
def network(release: str, tmp_path: Path) -> Path:
    """The network's folder."""
    return extract(release, tmp_path)


@pytest.fixture
def saved(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same folder, shared by the tests that only read its models, cards and pages."""
    folder = tmp_path_factory.getbasetemp() / f"saved-{release}"
    return folder / "net" if folder.exists() else extract(release, folder)


@pytest.mark.parametrize(("release", "org"), MEMBER_FOLDERS)
def test_every_member_still_proves_its_whole_chain(network: Path, release: str, org: str) -> None:
    assert HEADS[release] in lepton("--dir", network / org, "chain", "verify")


@pytest.mark.parametrize("release", since("d1f2e36"))
def test_the_released_chain_export_verifies_and_imports(network: Path, release: str) -> None:
    export, folder = network / "cleveland.chain", network / "cleveland"
    for file in folder.glob("ledger.sqlite*"):
        file.unlink()

    verified = json.loads(lepton("chain", "verify-backup", export, "--genesis", network / "genesis.json", "--json"))
    lepton("--dir", folder, "chain", "import", export)

    assert verified["head_digest"] == EXPORTED_HEADS[release]
    assert json.loads(lepton("--dir", folder, "chain", "verify", "--json")) == verified


@pytest.mark.tier("release")
def test_every_released_chain_can_be_exported_and_imported(network: Path, release: str, tmp_path: Path) -> None:
    folder, file = network / "cleveland", tmp_path / "exported.chain"
    lepton("--dir", folder, "chain", "export", file)
    for path in folder.glob("ledger.sqlite*"):
        path.unlink()

    lepton("--dir", folder, "chain", "import", file)

    assert HEADS[release] in lepton("--dir", folder, "chain", "verify")


@pytest.mark.parametrize(("release", "org"), MEMBER_FOLDERS)
def test_the_self_check_finds_no_damage(network: Path, org: str) -> None:
    stores = Stores(Folder(network / org), read_settings(network / org).org_id, open_vault(network / org, None))
    parts = (part for store in (*SMALL_STORES, *LARGE_STORES) for part in store.parts(stores))

    assert find_damage(parts) == []


@pytest.mark.parametrize("release", sample(RELEASES, OLDEST, NEWEST))
def test_data_sets_come_out_as_they_went_in(network: Path, tmp_path: Path) -> None:
    rows = (network / "cleveland" / "data" / "train.csv").read_bytes()

    lepton("--dir", network / "cleveland", "data", "extract", "patients", "--to", tmp_path / "own")
    lepton("--dir", network / "budapest", "data", "extract", "cleveland/patients", "--to", tmp_path / "fetched")

    assert (tmp_path / "own" / "train.csv").read_bytes() == rows
    assert (tmp_path / "fetched" / "train.csv").read_bytes() == rows


@pytest.mark.parametrize("release", since("d1f2e36"))
def test_a_data_set_in_windows_1252_is_decoded(network: Path, tmp_path: Path) -> None:
    lepton("--dir", network / "cleveland", "data", "extract", "towns", "--to", tmp_path / "stored")
    lepton("--dir", network / "cleveland", "data", "convert", "towns", "--out", tmp_path / "towns.parquet")

    assert "Zürich".encode("cp1252") in (tmp_path / "stored" / "towns.csv").read_bytes()
    assert pq.read_table(tmp_path / "towns.parquet")["town"].to_pylist() == ["Zürich", "Genève", "Zürich"]


@pytest.mark.parametrize("release", sample(RELEASES, OLDEST, NEWEST))
def test_models_answer_as_they_did(saved: Path, release: str, tmp_path: Path) -> None:
    # The job of the first release had three rounds; later releases also have a longer one.
    folders = (saved / "cleveland" / "models").iterdir()
    (model,) = (one / "round-3.safetensors" for one in folders if len(list(one.glob("round-*"))) == 4)
    held_out = saved / "held_out" / "cleveland.csv"

    lepton("model", "predict", "--model", model, "--data", held_out, "--json", tmp_path / "out.json")

    assert json.loads((tmp_path / "out.json").read_text())[:3] == pytest.approx(
        PROBABILITIES[release], abs=FLOAT32_TOLERANCE
    )


@pytest.mark.parametrize("release", since("88e1904"))
@pytest.mark.parametrize(("name", "expected"), [("model", PROBABILITIES), ("program-model", PROGRAM_PROBABILITIES)])
def test_exported_models_answer_as_they_did(saved: Path, release, tmp_path: Path, name, expected) -> None:
    model, held_out = saved / f"{name}.safetensors", saved / "held_out" / "cleveland.csv"

    lepton("model", "predict", "--model", model, "--data", held_out, "--json", tmp_path / "out.json")

    assert json.loads((tmp_path / "out.json").read_text())[:3] == pytest.approx(
        expected[release], abs=FLOAT32_TOLERANCE
    )


@pytest.mark.parametrize("release", since("05d26f6"))
def test_the_tree_model_answers_as_it_did(saved: Path, tmp_path: Path) -> None:
    model, held_out = saved / "trees-model.safetensors", saved / "held_out" / "cleveland.csv"

    lepton("model", "predict", "--model", model, "--data", held_out, "--json", tmp_path / "out.json")

    assert json.loads((tmp_path / "out.json").read_text())[:3] == pytest.approx(TREE_PROBABILITIES, abs=1e-12)


@pytest.mark.parametrize("release", since("f1231de"))
def test_the_released_forecast_is_repeated(saved: Path, tmp_path: Path) -> None:
    model, log, out = saved / "forecast.safetensors", saved / "log.csv", tmp_path / "forecast.csv"

    lepton("model", "predict", "--model", model, "--data", log, "--future", "--out", out)

    forecast = pyarrow.csv.read_csv(out).to_pydict()
    expected = pyarrow.csv.read_csv(saved / "forecast.csv").to_pydict()
    assert forecast.pop("departures_predicted") == pytest.approx(expected.pop("departures_predicted"), abs=1e-12)
    assert forecast == expected


@pytest.mark.parametrize(
    ("release", "name", "kind"),
    [
        *((release, kind, kind) for release in since("05d26f6") for kind in ("cox", "km", "table1")),
        *((release, "exact", "glm") for release in since("8f57c5c")),
        *((release, "private", "crosstab") for release in since("8f57c5c")),
        *((release, "mixed", "mixed") for release in since("d776710")),
    ],
)
def test_the_released_result_pages_verify(saved: Path, name: str, kind: str) -> None:
    page, genesis = saved / f"result-{name}.html", saved / "genesis.json"

    verified = json.loads(lepton("verify", page, "--genesis", genesis, "--json"))

    assert (verified["holds"], verified["result"]["kind"]) == (True, kind)


@pytest.mark.parametrize("release", since("cf12a14"))
def test_the_released_model_card_verifies(saved: Path) -> None:
    card, model, genesis = (saved / name for name in ("card.html", "model.safetensors", "genesis.json"))

    assert json.loads(lepton("verify", card, "--model", model, "--genesis", genesis, "--json"))["holds"]


def extend_old_certificates(network: Path, members: tuple[str, ...] = MEMBERS) -> None:
    """A daemon's own renewal would come after the test's first transactions, and publish the released ports again."""
    until_ms = int(1000 * datetime.now(UTC).timestamp()) + TERM_LEFT_MS_MIN
    stopped = StoppedNetwork(network)
    if all(stopped.card(org).body.tls_until_ms >= until_ms for org in members):
        return
    stopped.resume_from(members[1], members)
    for org in members:
        card = extend_card(network / org, stopped.card(org), until_ms + DAY_MS)
        stopped.call(org, membership.NAME, "present", membership.Present(card, None))
        write_card(stopped.folder(org).card, card)
    # A member abstains if the ledger has votes of its own that its log lacks.
    for org in members:
        votes = stopped.folder(org).votes
        votes.unlink()
        FileVoteLog.create(votes, stopped.genesis.body.digest, signed=stopped.last.block.header.height)


async def prepare_to_run(network: Path, members: tuple[str, ...] = MEMBERS) -> None:
    """The ports on the released cards may be taken on this machine, and the last block may be years old."""
    await asyncio.to_thread(extend_old_certificates, network, members)
    for org in members:
        address, settings = f"127.0.0.1:{free_port()}", network / org / "node.toml"
        settings.write_text(settings.read_text().replace(read_settings(network / org).listen, address))
        async with Member(network / org, say=print) as member:
            await member.confirm_date(datetime.now(UTC).date())
            moved = await member.keys.change_addresses([address], card_out=network / f"{org}.json")
        for other in set(members) - {org}:
            keep_cards(network / other, [moved.card])


async def stop_early(network: Path, job: str) -> None:
    async with Member(network / "cleveland") as member:
        async for current, _ in member.jobs.watch(job):
            if current["training_round"] > EARLY_ROUND:
                break
    async with Member(network / current["proposer"]) as proposer:
        # The job may have finished in the meantime.
        with suppress(NotAccepted):
            await proposer.jobs.stop(job)


async def finish_released_work(network: Path, release: str, *, stops_early: bool) -> None:
    """Finish the job that the release left running, and run its task again."""
    job = (network / "running-job").read_text().strip()
    if stops_early:
        await stop_early(network, job)
    await asyncio.to_thread(lepton, "--dir", network / "cleveland", "job", "watch", job)
    async with Member(network / "cleveland") as member:
        finished = await member.jobs.get(job)

    assert (finished["state"], finished["left_out"]) == ("done", {})
    assert finished["training_round"] >= (EARLY_ROUND if stops_early else finished["rounds"])
    assert finished["aggregation"]["secure"] is (PROTOCOLS[release] >= 2)
    await assert_task_runs_again(network)


async def assert_narrow_job_is_left(network: Path) -> None:
    """The release left a job with 12-bit updates running, whose ranges it predicted."""
    async with Member(network / "cleveland") as member:
        async for job, _ in member.jobs.watch((network / "running-job").read_text().strip()):
            if job["state"] == "failed":
                break

    assert job["state"] == "failed"
    assert set(job["left_out"].values()) == {"it left: terms-no-longer-computed"}
    await assert_task_runs_again(network)


async def assert_task_runs_again(network: Path) -> None:
    squares = await asyncio.to_thread(
        lepton, "--dir", network / "cleveland", "task", "run", network / "squares.toml", "--json"
    )

    assert json.loads(squares)["value"] == 2470


def keep_all_models(network: Path) -> None:
    """By default, a member deletes a job's early models as it goes on."""
    for org in MEMBERS:
        with (network / org / "node.toml").open("a") as settings:
            settings.write("\n[models]\nkeep = 0\n")


def interrupted_models(network: Path) -> dict[Path, bytes]:
    """The model files that the members hold of the job that the release left running."""
    job = (network / "running-job").read_text().strip()
    return {path: path.read_bytes() for path in network.glob(f"*/models/{job}/round-*.safetensors")}


async def assert_killed_job_continues(network: Path, site) -> None:
    """A new job starts from the last model of the job with 12-bit updates."""
    async with Member(network / "cleveland", say=print) as member:
        killed = await member.jobs.get((network / "running-job").read_text().strip())
        id_ = (await member.jobs.continue_from(killed["id"], rounds=1)).transaction.hex()
    await site.same_head()
    for org in MEMBERS:
        async with Member(network / org, say=print) as member:
            await member.jobs.approve(id_, network / org / "data" / "train.csv")
    await asyncio.to_thread(lepton, "--dir", network / "cleveland", "job", "watch", id_)
    async with Member(network / "cleveland") as member:
        continued = await member.jobs.get(id_)
        start = load_file(await member.models.file(f"{id_}/0"))

    assert (continued["state"], continued["training_round"], continued["left_out"]) == ("done", 1, {})
    assert [(job["aggregation"]["bits"], job["measures"]) for job in (killed, continued)] == [(12, False), (12, True)]
    np.testing.assert_equal(start, load_file(killed["model_path"]))


async def assert_budget_is_kept(network: Path) -> None:
    async with Member(network / "budapest") as member:
        (budget,) = await member.privacy.show("budgeted")

    assert (budget["epsilon"], budget["spent_epsilon"], budget["charges"]) == (8, 0, [])


def assert_same_terms(result: dict, expected: dict) -> None:
    for term, released in zip(result["terms"], expected["terms"], strict=True):
        assert term == {
            key: value if key == "name" else pytest.approx(value, rel=1e-9) for key, value in released.items()
        }


async def assert_study_answers_as_it_did(network: Path) -> None:
    expected = json.loads((network / "result-cox.json").read_text())
    async with Member(network / "cleveland") as member:
        results = [await member.stats.result(expected["id"])]
        if datetime.now(UTC).date() < TRIAL_EXPIRES:
            study = (network / "trial-study").read_text().strip()
            results.append(await member.stats.cox("Surv(days, died) ~ age + arm", study=study))

    for result in results:
        assert_same_terms(result.json, expected)
        assert (result.json["rows"], result.json["events"]) == (expected["rows"], expected["events"])


async def assert_exact_study_keeps_its_omission_and_opt_out(network: Path) -> None:
    """Each site has 60 rows. Long Beach omits `smoker`, and one of Budapest's patients has opted out."""
    expected = json.loads((network / "result-exact.json").read_text())
    async with Member(network / "cleveland") as member:
        study = (await member.studies.get((network / "exact-study").read_text().strip()))["id"]
        result = await member.stats.glm("ill ~ age + smoker", family="binomial", study=study)

    assert result.id != expected["id"]
    assert_same_terms(result.json, expected)
    assert (result.json["rows"], result.json["empty_sites"]) == (179, ["long_beach"])
    users = {user.name: (user.roles, user.assigned) for user in Users(Folder(network / "cleveland")).all()}
    assert users == {"analyst1": (("analyst",), (study,)), "auditor": (("viewer",), ())}


async def assert_private_study_keeps_its_spending(network: Path) -> None:
    """The release has spent 60% of the study's ε."""
    study = (network / "private-study").read_text().strip()
    async with Member(network / "cleveland") as member:
        with pytest.raises(ExplainedError, match="40%"):
            await member.stats.count(study=study, spend="60%", again=True)
        result = await member.stats.count(study=study, spend="10%", again=True)

    assert result.json["rows"] == pytest.approx(2000, abs=100)


async def assert_offline_withdrawal_takes_effect(network: Path) -> None:
    """Zurich withdrew while its daemon was stopped, so the released ledger still shows the study as active."""
    study = (network / "left-study").read_text().strip()
    async with Member(network / "cleveland") as member:
        with pytest.raises(ExplainedError, match="zurich_basel"):
            await member.stats.count(study=study)


async def assert_permits_are_kept(network: Path, folder: Path) -> None:
    """`permits.json` is what the release listed at Cleveland."""
    keys = ("kind", "state", "data", "recipients", "epsilon", "spent_epsilon", "quota", "used", "person", "since_ms")
    async with Member(folder) as member:
        kept = {permit["id"]: permit for permit in await member.permits.list(all=True)}

    for permit in json.loads((network / "permits.json").read_text()):
        has_expired = permit["expires_ms"] and permit["expires_ms"] <= 1000 * datetime.now(UTC).timestamp()
        if not has_expired:
            assert {key: kept[permit["id"]][key] for key in keys} == {key: permit[key] for key in keys}


async def assert_stopped_grant_serves_nothing(network: Path) -> None:
    async with Member(network / "long_beach") as member:
        with pytest.raises(ExplainedError, match="grant"):
            await member.sharing.fetch("cleveland/clients")


async def assert_agreement_covers_only_its_version(network: Path) -> None:
    """Budapest may fetch version 2 of `book`, which is a copy of Cleveland's `clients`."""
    agreement = (network / "agreement").read_text().strip()
    async with Member(network / "budapest", say=print) as member:
        assert (await member.agreements.get(agreement))["state"] == "in force"
        with pytest.raises(ExplainedError, match="version"):
            await member.sharing.fetch("cleveland/book", version=1)
        download = await member.sharing.fetch("cleveland/book", version=2)
        async for _ in member.sharing.until_here(download):
            pass
        extracted = await member.data.extract("cleveland/book", network / "book", version=2)

    (copy,) = (network / "book").iterdir()
    assert extracted.version == 2
    assert copy.read_bytes() == (network / "cleveland" / "data" / "clients.csv").read_bytes()


async def assert_opt_out_reaches_the_match(network: Path, org: str) -> None:
    async with Member(network / org, say=print) as member:
        await member.data.extract("clients-matched", network / f"{org}-before")
        await member.data.exclude("clients", column="id", ids=[MATCHED_ID])
        await member.data.extract("clients-matched", network / f"{org}-after")

    assert [pq.read_table(network / f"{org}-{when}").num_rows for when in ("before", "after")] == [60, 59]


@pytest.mark.parametrize("release", since("d776710"))
async def test_the_released_permits_are_kept(network: Path) -> None:
    await assert_permits_are_kept(network, network / "cleveland")


@pytest.mark.parametrize("release", sample(since("d776710"), NEWEST))
def test_the_released_backup_restores(network: Path, tmp_path: Path) -> None:
    folder, passphrase = tmp_path / "restored", network / "cleveland" / "passphrase"
    restore = ("restore", network / "cleveland.backup", "--passphrase-file", passphrase)

    for option in ("--check", "--drill"):
        assert "is intact" in lepton("--dir", tmp_path / "drill", *restore, option)
    lepton("--dir", folder, *restore)

    shutil.copy(passphrase, folder)
    assert "The chain is valid" in lepton("--dir", folder, "chain", "verify")
    # The rows are paused, because the daemon has not seen a block since the restore.
    lepton("--dir", folder, "data", "resume", "patients", "--yes")
    lepton("--dir", folder, "data", "extract", "patients", "--to", tmp_path / "own")
    assert (tmp_path / "own" / "train.csv").read_bytes() == (network / "cleveland" / "data" / "train.csv").read_bytes()
    asyncio.run(assert_permits_are_kept(network, folder))


async def upgrade(network: Path, site, protocol: int) -> None:
    """Vote as operators do, by the command and by supporting its motion."""

    async def run(org: str, *words: str) -> str:
        return await asyncio.to_thread(lepton, "--dir", network / org, *words)

    async def doctor() -> str:
        findings = examine(await gather(network / "cleveland"))
        return next(finding.says for finding in findings if finding.area == "protocol")

    assert f"an upgrade to version {LATEST} is pending (votes: none)" in await doctor()
    assert "1 of 3 votes" in await run("budapest", "network", "upgrade")
    await site.same_head()
    (motion,) = json.loads(await run("long_beach", "network", "motions", "--json"))
    await run("long_beach", "network", "support", motion["id"])
    assert {status["protocol"] for status in (await site.same_head()).values()} == {protocol}
    assert f"now uses protocol version {LATEST}" in await run("cleveland", "network", "upgrade")
    assert {status["protocol"] for status in (await site.same_head()).values()} == {LATEST}
    assert await doctor() == f"the network uses protocol version {LATEST}"


async def vote_first(network: Path, site, release: str, tools) -> None:
    """Three members vote. The fourth starts afterwards, so it catches up across the vote."""
    early = tools.Site(network, MEMBERS[:3])
    try:
        for org in early.orgs:
            early.launch(org)
        await early.same_head()
        task = ("--dir", network / "cleveland", "task", "run", network / "task.toml")
        refused = await asyncio.to_thread(tools.lepton, *task, check=False)
        assert f"This network uses protocol version {PROTOCOLS[release]}." in refused.stderr
        if PROTOCOLS[release] >= 5:
            await assert_opt_out_reaches_the_match(network, "budapest")
        await upgrade(network, early, PROTOCOLS[release])
    finally:
        early.stop()
    await site.start()
    await site.same_head()


@pytest.mark.parametrize(
    ("release", "stops_early"),
    [
        (NEWEST, False),
        *(in_release(release, False) for release in RELEASES[:-1]),
        *(in_release(release, True) for release in ("88e1904", "05d26f6", "8f57c5c")),
    ],
)
async def test_the_members_go_on_together_and_upgrade(network: Path, release: str, stops_early: bool, tools) -> None:
    await prepare_to_run(network)
    site, task = tools.Site(network, MEMBERS), network / "task.toml"
    task.write_text('program = "statistics"\ndata = ["cleveland/patients"]\n')
    # For machines without bubblewrap.
    with (network / "cleveland" / "node.toml").open("a") as settings:
        settings.write("\n[learning]\nunconfined = true\n")
    was_killed = release in since("d1f2e36")
    if was_killed:
        keep_all_models(network)
        models = interrupted_models(network)
    try:
        if PROTOCOLS[release] < OLDEST_WORKING:
            await vote_first(network, site, release, tools)
        else:
            await site.start()
        # The opt-out below also stops the copy of `clients` that this fetches.
        if PROTOCOLS[release] >= 6:
            await assert_agreement_covers_only_its_version(network)
        if PROTOCOLS[release] >= 5:
            await assert_stopped_grant_serves_nothing(network)
            await assert_opt_out_reaches_the_match(network, "cleveland")
        if was_killed:
            await assert_narrow_job_is_left(network)
        elif release != "ca06ee8":
            await finish_released_work(network, release, stops_early=stops_early)
        if PROTOCOLS[release] >= OLDEST_WORKING:
            await assert_opt_out_reaches_the_match(network, "budapest")
            await assert_study_answers_as_it_did(network)
            await upgrade(network, site, PROTOCOLS[release])
        if PROTOCOLS[release] >= 3:
            await assert_study_answers_as_it_did(network)
        if was_killed:
            assert models
            assert models.items() <= interrupted_models(network).items()
            await assert_killed_job_continues(network, site)
        if PROTOCOLS[release] >= 4:
            await assert_exact_study_keeps_its_omission_and_opt_out(network)
            await assert_private_study_keeps_its_spending(network)
            await assert_offline_withdrawal_takes_effect(network)
        if PROTOCOLS[release] >= 2:
            await assert_budget_is_kept(network)
        found = await asyncio.to_thread(lepton, "--dir", network / "cleveland", "task", "run", task, "--json")
        statuses = await site.same_head()
    finally:
        site.stop()

    assert json.loads(found)["value"]["rows"] == 160
    site.assert_verifies("budapest", statuses["budapest"])
    assert statuses["budapest"]["head_digest"] != HEADS[release]
    tools.assert_clean(site.logs())


@pytest.mark.tier("release")
def test_two_members_refound_the_network(network: Path, release: str, tools) -> None:
    founders, file = ("budapest", "cleveland"), network / "refounding"
    # A member that has left can no longer do this.
    extend_old_certificates(network)
    stopped = StoppedNetwork(network)
    stopped.resume_from("cleveland", MEMBERS)
    stopped.call("zurich_basel", membership.NAME, "leave", membership.Leave())
    stopped.extend()
    asyncio.run(prepare_to_run(network))

    lepton("--dir", network / "cleveland", "network", "refound", file, "--with", "budapest", "--yes")
    for org in (*founders, "budapest"):
        result = json.loads(lepton("--dir", network / org, "network", "refound", file, "--yes", "--json"))
    # The successor continues the old time, and a confirmation is for one chain.
    for org in founders:
        lepton("--dir", network / org, "recover", "--date", datetime.now(UTC).date())
    site = tools.Site(network, founders)
    try:
        asyncio.run(site.start())
        lepton("--dir", network / "budapest", "data", "add", network / "held_out" / "budapest.csv", *NEW_DATA_SET)
        statuses = asyncio.run(site.same_head())
        if PROTOCOLS[release] >= 3:
            asyncio.run(assert_budget_is_kept(network))
            query = json.loads((network / "result-cox.json").read_text())["id"]
            lepton("--dir", network / "cleveland", "stats", "show", query, "--out", network / "again.html")
    finally:
        site.stop()

    tools.assert_clean(site.logs())
    assert statuses["cleveland"]["protocol"] == PROTOCOLS[release]
    assert statuses["cleveland"]["height"] > result["height"] + 1
    assert stopped.last.block.digest.hex() in lepton("--dir", result["archive"], "chain", "verify")
    if PROTOCOLS[release] >= 3:
        old, new = Path(result["archive"], "genesis.json"), network / "budapest" / "genesis.json"
        assert {"running job", "active study"} <= {" ".join(line.split()[:2]) for line in result["not_carried"]}
        for page, genesis in (("result-cox.html", old), ("card.html", old), ("again.html", new)):
            assert json.loads(lepton("verify", network / page, "--genesis", genesis, "--json"))["holds"]
        refused = tools.lepton("verify", network / "card.html", "--genesis", new, check=False)
        assert "before the network was refounded" in refused.stdout + refused.stderr


@pytest.mark.parametrize("release", sample(since("8f57c5c"), NEWEST))
async def test_a_purge_finds_the_files_that_the_release_stored(network: Path, tools) -> None:
    await prepare_to_run(network)
    site, folder = tools.Site(network, MEMBERS), network / "zurich_basel"

    def paths_of(id_: str) -> list[Path]:
        paths = (path.relative_to(folder) for path in folder.rglob(f"*{id_[:16]}*"))
        return [path for path in paths if path.parts[0] != "approvals"]

    # The release has left these markers for the jobs that had ended.
    tracked = {path.stem for path in folder.glob("tracking/*.tensorboard")}
    try:
        await site.start()
        async with Member(folder) as member:
            jobs = [job["id"] for job in await member.jobs.list() if job["id"] in tracked]
            assert jobs
            assert all(map(paths_of, jobs))
            for id_ in jobs:
                await member.purge(id_)
    finally:
        site.stop()

    assert [path for id_ in jobs for path in paths_of(id_)] == []
