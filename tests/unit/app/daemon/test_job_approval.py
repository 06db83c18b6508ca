"""By which right a member trains on another's data set, where the operator names none."""

import asyncio
import json
import os
import tempfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.approvals import RunOptions, all_options, name_of
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import keep_approval, read_selection
from node.app.daemon.jobs.approval import Approvals
from node.app.folder.commitments import FileCommitment
from node.app.folder.program_files import job_outputs
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.base.codec import decode, encode
from node.base.findings.acceptance import accepting
from node.base.ml.ports import LearnerError, Statistics
from node.base.ports import Writes
from node.base.types import Digest, Height, Instant, OrgId
from node.core.permits import EgressPolicy
from node.edge.rpc import OperatorRefusal
from node.learning.data.range_errors import range_acceptances
from node.learning.program.catalog import builtin_programs
from node.ledger.contracts.access import ACCESS, Ask, Grant
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.sharing import SHARING, Authorize, Register
from node.ledger.contracts.training import TRAINING, Aggregation, JobOptions, JobState, JobTerms, JobView, Start, job
from node.ledger.system import HEAD_KEY, Head
from node.testing.contract_bench import ContractBench
from tests.tools.approvals import approvals_of, gate_of
from tests.tools.coded_rows import LOGISTIC
from tests.unit.ledger.contracts.test_training_early_start import proposed

ROOT, JOB = Digest(bytes(32)), Digest(b"j" * 32)


@pytest.fixture(autouse=True)
def stored_version(monkeypatch):
    """`Desk` stands in for the vault, so its version has no record on disk."""
    stored = {ROOT: SimpleNamespace(received=None, fingerprint=b"")}
    monkeypatch.setattr(Statuses, "_stored", lambda self, data, root: stored.get(root))


class FakeJob(SimpleNamespace):
    """A `JobView` that tests can change."""

    __class__ = JobView


def plain_job():
    terms = JobTerms("job", "p", ("ada", "bob"), recipe=b"{}", rounds=1, minimum=1)
    unset = dict.fromkeys(("privacy_cost", "privacy_unit", "current", "study", "stops_after"))
    proposal = {"state": JobState.PROPOSED, "protocol": 8, "approvals": (), "left_out": (), "options": JobOptions()}
    kind = {"exact": False, "chained": False, "aggregation": Aggregation()}
    return FakeJob(
        id=JOB,
        name="job",
        proposer="ada",
        beneficiaries=terms.beneficiaries("ada"),
        terms=terms,
        active=True,
        is_pooled=False,
        **kind,
        **proposal,
        **unset,
    )


class Desk:
    """bob's, with ada's rows in his vault, fetched on a grant to download."""

    records = SimpleNamespace(history=tuple)
    """He has registered no data of his own."""

    def __init__(self) -> None:
        self.bench = ContractBench(ACCESS, ("ada", "bob"))
        self.bench.call("ada", "register", Register("rows", ROOT), contract=SHARING)
        asked, _ = self.bench.call("bob", "request", Ask("ada/rows", "p", Operation.DOWNLOAD, None, ""))
        self.bench.call("ada", "grant", Grant(asked))
        self.kept = SimpleNamespace(
            root=ROOT, number=1, order=(1, 1), copy_of=None, transaction=None, received=SimpleNamespace(basis=asked)
        )
        self.open: set[Digest] = set()
        self.awaited: set[Digest] = set()
        """Jobs whose rows lie open."""
        self.outside: dict[str, str] = {}
        """What the learning process answers."""

    def require_usable(self, version: Any) -> None:
        """No persons were excluded."""

    def records_of(self, data: str) -> tuple[Any, str]:
        return SimpleNamespace(versions=lambda name: [self.kept]), data

    async def choose(self, job: Digest, chosen: Any) -> Path:
        self.open.add(job)
        return Path("rows.csv")

    def is_unconfirmed(self, job):
        return False

    def now(self):
        return Instant(0, 0)

    async def require_no_bypass(self, path, declared):
        """No data set has a budget."""

    async def release(self, job: Digest) -> None:
        self.open.discard(job)

    def await_start(self, job: Digest) -> None:
        self.awaited.add(job)

    async def close(self, job):
        """There is no worker."""

    async def statistics(self, job: Digest, recipe: bytes, path: Path) -> Statistics:
        return Statistics(b"", 7, ("all rows are 0",), ("read with decimal commas",), self.outside)

    def end_block(self) -> None:
        self.bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), self.bench.time_ms))),), ()))

    async def used(self) -> Any:
        self.end_block()
        member: Any = self
        job: Any = plain_job()
        with tempfile.TemporaryDirectory() as root:
            approvals = Approvals(
                OrgId("bob"), Folder(Path(root)), self.bench.state, member, member, lambda: member, SimpleNamespace()
            )
            (used,) = (await approvals.with_data_set(job, "ada/rows", b"")).approve.used
        return used.basis


async def test_a_grant_to_download_is_none_to_train():
    with pytest.raises(OperatorRefusal, match="for the operation 'download'"):
        await Desk().used()


async def test_an_approval_leaves_no_rows_open_without_a_time_limit():
    desk = Desk()
    desk.bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)
    await desk.used()

    assert len(desk.open) == 1
    assert desk.open == desk.awaited


async def test_an_authorisation_lets_train_whatever_the_data_were_fetched_on():
    desk = Desk()
    given, _ = desk.bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)

    assert await desk.used() == given


async def test_the_grant_for_the_jobs_purpose_is_found_among_others():
    desk = Desk()
    asked = [
        desk.bench.call("bob", "request", Ask("ada/rows", purpose, Operation.TRAIN, None, ""))[0]
        for purpose in ("q", "p", "r")
    ]
    desk.bench.call("ada", "grant", Grant(asked[0]))
    with pytest.raises(OperatorRefusal, match="for the operation 'download'"):
        await desk.used()
    desk.kept.received.basis = asked[0]
    with pytest.raises(OperatorRefusal, match=r"granted for the purpose 'q', .* --purpose p$"):
        await desk.used()
    for one in asked[1:]:
        desk.bench.call("ada", "grant", Grant(one))

    assert await desk.used() == asked[1]


async def test_a_grant_to_train_lets_train():
    desk = Desk()
    asked, _ = desk.bench.call("bob", "request", Ask("ada/rows", "p", Operation.TRAIN, None, ""))
    desk.bench.call("ada", "grant", Grant(asked))

    assert await desk.used() == asked


async def test_what_was_approved_stays_noted_whatever_is_approved_after_it(tmp_path: Path):
    """Else the member trains on other rows than the ledger says, and the salt that shows on which is gone."""
    desk: Any = Desk()
    chances = (bytes([number]) * 32 for number in range(9))
    entropy: Any = SimpleNamespace(bytes=lambda count: next(chances))
    approvals = Approvals(OrgId("bob"), Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, entropy)
    for name in ("a.csv", "b.csv"):
        (tmp_path / name).write_text(name)
    job: Any = plain_job()

    first = (await approvals.with_file(job, "a.csv")).approve
    assert (await approvals.with_file(job, "a.csv")).approve == first, "it was not in a block yet"
    job.approvals = (SimpleNamespace(org="bob"),)
    for refused in (approvals.with_file(job, "b.csv"), approvals.with_data_set(job, "ada/rows", b"")):
        with pytest.raises(OperatorRefusal, match="already"):
            await refused

    noted = read_selection(Folder(tmp_path), JOB)
    assert isinstance(noted, FileCommitment)
    assert (noted.path, noted.commitment) == ("a.csv", first.data)
    job.approvals = (SimpleNamespace(org="bob", data=first.data),)
    assert approvals.notes(job) == ("all rows are 0",)


@pytest.mark.parametrize("data_set", [True, False])
async def test_a_column_outside_the_jobs_range_is_approved_by_its_name_alone(tmp_path: Path, data_set: bool):
    desk: Any = Desk()
    desk.bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)
    desk.end_block()
    desk.outside = {"income": "most values are 2 to 9, and the job expects 1000 to 100000", "blood pressure": "low"}
    (tmp_path / "rows.csv").write_text("income\n7.414\n")
    entropy: Any = SimpleNamespace(bytes=bytes)
    approvals = Approvals(OrgId("bob"), Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, entropy)
    job: Any = plain_job()

    async def approve(*accepted: str) -> Any:
        with accepting(range_acceptances(accepted)):
            if data_set:
                return await approvals.with_data_set(job, "ada/rows", b"")
            return await approvals.with_file(job, "rows.csv")

    with pytest.raises(OperatorRefusal, match=r"(?s)^column income: .*:income --accept 'out-of-range:blood pre"):
        await approve()
    with pytest.raises(OperatorRefusal, match=r"(?s)^column blood pressure: low\. .* 'out-of-range:blood pressure'$"):
        await approve("income")
    assert not approvals_of(Folder(tmp_path)), "nothing is noted of what was refused"

    assert (await approve("income", "blood pressure")).approve.rows == 7


async def test_how_a_file_was_read_is_told_once_and_what_matters_to_the_model_is_kept(tmp_path: Path):
    desk: Any = Desk()
    (tmp_path / "rows.csv").write_text("a")
    entropy: Any = SimpleNamespace(bytes=bytes)
    approvals = Approvals(OrgId("bob"), Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, entropy)
    job: Any = plain_job()

    prepared = await approvals.with_file(job, "rows.csv")
    job.approvals = (SimpleNamespace(org="bob", data=prepared.approve.data),)

    assert prepared.notes == ("read with decimal commas", "all rows are 0")
    assert approvals.notes(job) == ("all rows are 0",)


async def test_replaced_approval_that_the_ledger_accepts_opens_no_rows_until_it_is_repeated(tmp_path: Path):
    """As where no block comes for a while, and the operator tries another file."""
    bench = ContractBench(TRAINING, ("ada", "bob"))
    terms = JobTerms("heart", "p", (OrgId("ada"), OrgId("bob")), recipe=b"{}", rounds=1, minimum=1)
    id_, _ = bench.call("ada", "propose", terms)
    desk: Any = Desk()
    chances = (bytes([number]) * 32 for number in range(9))
    entropy: Any = SimpleNamespace(bytes=lambda count: next(chances))
    rows = ApprovedRows(
        gate_of("bob", Folder(tmp_path), desk, bench.state), Folder(tmp_path), bench.state, lambda: desk
    )
    approvals = Approvals(OrgId("bob"), Folder(tmp_path), bench.state, desk, rows, lambda: desk, entropy)
    for name in ("a.csv", "b.csv"):
        (tmp_path / name).write_text(name)
    waiting = job(bench.view, id_)
    assert waiting is not None

    first, _ = [(await approvals.with_file(waiting, name)).approve for name in ("a.csv", "b.csv")]
    bench.call("bob", "approve", first)

    with pytest.raises(LearnerError, match="no data is selected"):
        await rows.path(id_)
    await approvals.with_file(job(bench.view, id_), "a.csv")
    assert await rows.path(id_) == tmp_path / "a.csv"


async def test_an_approval_warns_of_a_delta_that_is_too_large_for_the_rows(tmp_path):
    desk = Desk()
    (tmp_path / "rows.csv").write_text("a")
    entropy = SimpleNamespace(bytes=bytes)
    approvals = Approvals(OrgId("bob"), Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, entropy)
    job = plain_job()
    job.terms = replace(job.terms, recipe=b'{"privacy": {"epsilon": 4, "delta": 0.2, "rounds": 1}}')

    prepared = await approvals.with_file(job, "rows.csv")

    assert "delta = 0.2 is too large for 7 rows" in prepared.notes[-1]


@pytest.mark.parametrize(("org", "contributors_min", "count"), [("bob", 2, 1), ("bob", 1, 0), ("cid", 2, 0)])
def test_a_participant_is_told_that_its_egress_policy_forbids_a_proposal(tmp_path, org, contributors_min, count):
    bench, desk = ContractBench(TRAINING, ("ada", "bob", "cid")), Desk()
    id_, _ = bench.call("ada", "propose", JobTerms("heart", "p", ("ada", "bob"), recipe=b"", rounds=1, minimum=1))
    policy = EgressPolicy(contributors_min=contributors_min)
    approvals = Approvals(OrgId(org), Folder(tmp_path), bench.state, desk, desk, lambda: desk, None, policy)

    notes = approvals.notes(job(bench.view, id_))

    assert ["egress.contributors_min is 2" in note for note in notes] == [True] * count


@pytest.mark.parametrize(("org", "refusal"), [("m1", "m0 started the job without m1"), ("m2", "only a proposed job")])
def test_a_late_approval_says_that_the_job_started_without_the_member(tmp_path, org, refusal):
    world, desk = proposed(["m0", "m2", "m3"]), Desk()
    approvals = Approvals(OrgId(org), Folder(tmp_path), world.bench.state, desk, desk, lambda: desk, None)
    approvals.require_proposed(world.job)

    world.call("m0", "start", Start(world.id))

    with pytest.raises(OperatorRefusal, match=refusal):
        approvals.require_proposed(world.job)


async def test_an_approval_says_that_the_job_trains_on_dask(tmp_path):
    desk = Desk()
    desk.bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)
    desk.end_block()
    approvals = Approvals(
        "bob", Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, None, trains_on_dask=True
    )

    notes = (await approvals.with_data_set(plain_job(), "ada/rows", b"")).notes

    assert "on your Dask cluster" in notes[-1]


async def test_a_job_with_the_wrong_metric_direction_is_not_approved(tmp_path):
    desk, job = Desk(), plain_job()
    job.terms = replace(job.terms, recipe=b'{"metric": {"name": "loss", "direction": "maximize"}}')
    approvals = Approvals("bob", Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, None)

    with pytest.raises(OperatorRefusal, match=r'lower is better for `loss`.*"minimize"\. Ask ada'):
        await approvals.with_file(job, "rows.csv")


async def test_the_selection_records_that_a_program_reads_the_data_set(tmp_path):
    desk, job = Desk(), plain_job()
    desk.bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)
    desk.end_block()
    job.terms = replace(
        job.terms, recipe=json.dumps({"model": {"kind": "program", "source": builtin_programs()["resnet"]}}).encode()
    )
    approvals = Approvals("bob", Folder(tmp_path), desk.bench.state, desk, desk, lambda: desk, None)

    await approvals.with_data_set(job, "ada/rows", b"")

    assert read_selection(Folder(tmp_path), JOB).is_opaque


class Reviewer(Desk):
    async def review(self, job, recipe, path, read_as):
        return Statistics(b"", 7 - len(read_as))


async def test_repeated_approvals_keep_their_own_hints(tmp_path):
    desk, job, folder = Reviewer(), plain_job(), Folder(tmp_path)
    job.terms = replace(job.terms, recipe=json.dumps(LOGISTIC).encode())
    for name in ("a.csv", "b.csv"):
        (tmp_path / name).write_text(name)
    rows = ApprovedRows(gate_of("bob", folder, desk, desk.bench.state), folder, desk.bench.state, None)
    approvals = Approvals("bob", folder, desk.bench.state, desk, rows, lambda: desk, SimpleNamespace(bytes=os.urandom))

    first = await approvals.with_file(job, "a.csv", read_as=["missing=weight=999"])
    repeated = await approvals.with_file(job, "a.csv")
    changed = await approvals.with_file(job, "a.csv", read_as=["real=weight=999", "day-first"])
    other = await approvals.with_file(job, "b.csv")

    assert repeated.approve == first.approve
    assert changed.approve.data != first.approve.data
    assert [options.selection.read_as for options in all_options(journal_of(folder).read(), name_of(job))] == [
        ("missing=weight=999",),
        ("missing=weight=999",),
        ("real=weight=999", "day-first"),
        (),
    ]
    assert any("had --real weight=999 --read-as day-first, which this one doesn't use" in note for note in other.notes)


def test_the_latest_hints_for_a_data_set_apply(tmp_path):
    folder = Folder(tmp_path)

    for hint in ("decimal-point", "day-first"):
        keep_approval(folder, "bob", plain_job(), SelectedDataSet("bob/rows", 1, ROOT, read_as=(hint,)))

    assert read_selection(folder, JOB, ROOT).read_as == ("day-first",)


class Mounter(Desk):
    """Like a sandbox, its worker keeps the first file that it read. Its program copies the rows to its outputs."""

    def __init__(self, folder):
        super().__init__()
        self.outputs, self.mounted, self.may_reply = job_outputs(folder, JOB), None, asyncio.Event()
        self.has_read = asyncio.Event()
        self.may_reply.set()
        self.approvals = Approvals("bob", folder, self.bench.state, self, self, Desk, SimpleNamespace(bytes=os.urandom))

    async def statistics(self, job, recipe, path):
        self.mounted = self.mounted or await asyncio.to_thread(path.read_text)
        self.outputs.open(self.mounted).close()
        self.has_read.set()
        await self.may_reply.wait()
        return Statistics(b"", len(self.mounted), outside=self.outside)

    async def close(self, job):
        self.mounted = None

    @property
    def files(self):
        return [entry.path for entry in self.outputs.entries()]


async def test_an_attempt_after_a_refusal_gets_a_new_worker_and_a_new_output_folder(tmp_path):
    desk = Mounter(Folder(tmp_path))
    desk.outside = {"age": "high"}
    (tmp_path / "rows.csv").write_text("abc")
    with pytest.raises(OperatorRefusal, match="--accept out-of-range:age"):
        await desk.approvals.with_file(plain_job(), "rows.csv")
    assert (desk.mounted, desk.files) == (None, ["abc"])
    desk.outputs.path.chmod(0o755)

    (tmp_path / "rows.csv").write_text("ab")
    with accepting(["out-of-range:age"]):
        prepared = await desk.approvals.with_file(plain_job(), "rows.csv")

    assert (prepared.approve.rows, desk.mounted, desk.files) == (2, "ab", ["ab"])
    assert desk.outputs.path.stat().st_mode & 0o777 == 0o700


async def test_an_attempt_leaves_nothing_behind_if_the_ledger_may_accept_an_earlier_one(tmp_path):
    desk = Mounter(Folder(tmp_path))
    for name in ("a.csv", "bc.csv"):
        (tmp_path / name).write_text(name)

    counts = [(await desk.approvals.with_file(plain_job(), name)).approve.rows for name in ("a.csv", "bc.csv")]

    assert (counts, desk.mounted, desk.files) == ([5, 6], None, [])


async def test_an_attempt_excludes_others_and_fails_if_its_file_is_replaced_meanwhile(tmp_path):
    desk = Mounter(Folder(tmp_path))
    desk.may_reply.clear()
    (tmp_path / "rows.csv").write_text("abc")
    first = asyncio.create_task(desk.approvals.with_file(plain_job(), "rows.csv"))
    await desk.has_read.wait()

    (tmp_path / "rows.csv").write_text("ab")
    with pytest.raises(OperatorRefusal, match="another attempt"):
        await desk.approvals.with_file(plain_job(), "rows.csv")
    desk.may_reply.set()

    with pytest.raises(OperatorRefusal, match="changed while it was checked"):
        await first
    assert read_selection(Folder(tmp_path), JOB) is None


@pytest.mark.parametrize("typed", ["{}/bob/data/rows.csv", "{}/link/data/rows.csv", "../bob/data/rows.csv"])
async def test_an_approval_records_a_path_relative_to_the_members_folder(tmp_path: Path, typed: str):
    desk: Any = Desk()
    root = tmp_path / "bob"
    (root / "data").mkdir(parents=True)
    (root / "data" / "rows.csv").write_text("a")
    (tmp_path / "link").symlink_to(root)
    entropy: Any = SimpleNamespace(bytes=bytes)
    approvals = Approvals(OrgId("bob"), Folder(root), desk.bench.state, desk, desk, lambda: desk, entropy)

    await approvals.with_file(plain_job(), typed.format(tmp_path))

    assert read_selection(Folder(root), JOB).path == "data/rows.csv"


def test_run_options_without_site_arguments_keep_their_released_encoding():
    released = b"\0\0\0\2ab\0\0\0\3own\1"
    chosen = RunOptions("ab", "own", True, ("--batch-size=8",))

    assert encode(RunOptions("ab", "own", True)) == released
    assert decode(RunOptions, released).site_arguments is None
    assert decode(RunOptions, encode(chosen)) == chosen
