"""Exact jobs and queries in the contract `training`, with members that don't cooperate."""

from dataclasses import replace

import pytest

from node.base.types import MemberSet
from node.core.averaging.sum.integers import VALUE_BITS
from node.ledger.contracts import training as t
from node.testing.contract_bench import ContractBench
from tests.tools.study_bench import ANALYST, STAGES, StudyBench, digest_of

pytestmark = pytest.mark.tier("ci")

State = t.JobState
ORGS = ("ada", "bob", "cid", "dot")


def query(stage, owners=3):
    """Later versions chain the sums of new queries."""
    return StudyBench(owners, protocol=4).activate().to(stage)


def proposal(count=4, minimum=None, **changes):
    terms = t.JobTerms("trees", "tests", ORGS[:count], 5, minimum or count, b"{}")
    return t.ProposeJob(terms, t.named_terms(replace(t.exact_options(count), **changes)))


@pytest.mark.parametrize("ending", t.Ending)
@pytest.mark.parametrize("owners", [1, 2, 3, 6])
def test_a_query_ends_early_when_all_participants_report_the_same_ending(owners, ending):
    world = query("closing", owners)
    assert world.job.weights == (1,) * owners
    assert world.job.aggregation.secure == (owners >= 3)

    world.by_all(world.finish(ending), world.orgs[1:])
    assert (world.job.state, world.job.ending) == (State.TRAINING, None)
    world.call("m0", *world.finish(ending))

    assert (world.job.state, world.job.ending) == (State.DONE, ending)
    assert world.job.result == t.Version(1, digest_of(99))
    assert t.open_queries(world.jobs) == []


def test_a_query_can_have_one_participant():
    world = StudyBench(1, analysts=("m0",))
    world.activate().ask("m0")
    world.call("m0", *world.approval("m0"))
    world.by_all(world.commitment()).by_all(world.prepared()).by_all(world.finish())

    assert (world.orgs, world.job.state) == (("m0",), State.DONE)


def test_early_commitments_close_a_round_and_the_last_round_has_no_evaluation():
    world = query("closing")
    for number in (2, 3):
        world.by_all(world.commitment(number, digest_of(number)))
        assert (world.job.training_round, world.job.phase) == (number, t.Phase.REDUCING)
        world.reduce()

    assert t.next_round(world.job, digest_of(99)) is None
    world.by_all(world.have())
    assert (world.job.state, world.job.ending, world.job.training_round) == (State.DONE, t.Ending.FINAL, 3)


@pytest.mark.parametrize(("stage", "report"), [("preparing", "prepared"), ("closing", "have"), ("closing", "finish")])
def test_a_quorum_cannot_close_a_round_and_one_disagreement_fails_the_job(stage, report):
    world = query(stage, 6)
    phase = world.job.phase

    world.by_all(getattr(world, report)(), world.owners[1:])
    assert (world.job.active, world.job.phase) == (True, phase)

    world.call("m0", *getattr(world, report)(model=66))
    assert world.job.state is State.FAILED


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("deviation", ["withheld", "have", "commit"])
def test_a_member_that_reports_another_ending_fails_the_job(deviation, is_first):
    world = query("closing")
    call = {
        "withheld": world.finish(t.Ending.WITHHELD),
        "have": world.have(),
        "commit": world.commitment(2, digest_of(99)),
    }[deviation]
    calls = [("m0", call), *((org, world.finish()) for org in world.owners[1:])]

    for org, report in calls if is_first else reversed(calls):
        if world.job.active:
            world.call(org, *report)

    assert (world.job.state, world.job.ending, world.job.model) == (State.FAILED, None, digest_of(9))


def test_a_member_cannot_finish_twice_or_before_the_sums():
    world = query("reducing")
    assert world.refused("m0", *world.finish()) == "wrong-phase"
    world.reduce().call("m0", *world.finish())

    assert world.refused("m0", *world.finish(model=66)) == "already"
    assert world.refused("outsider", *world.finish()) == "not-in-cohort"


def test_one_member_that_cannot_prepare_fails_the_job():
    world = query("preparing")
    world.call("m0", "unable", t.Unable(world.query, 0, "see the logs"))
    assert world.job.state is State.FAILED


@pytest.mark.parametrize("owners", [1, 3])
@pytest.mark.parametrize("stage", STAGES[1:])
def test_no_report_drops_a_member_or_moves_its_range(stage, owners):
    world = query(stage, owners)
    id_, number, phase = world.query, world.job.training_round, world.job.phase

    for org in world.orgs:
        assert world.refused(org, "late", t.Late(id_, number, phase, 0, "m0")) == "exact-job"
        assert world.refused(org, "missing", t.Missing(id_, number, 0, "m0")) == "exact-job"
        assert world.refused(org, "pass-on", t.PassOn(id_, number, 0)) in ("exact-job", "wrong-phase")
        assert world.refused(org, "present", t.Present(id_)) == "already"


@pytest.mark.parametrize("stage", STAGES[1:])
def test_a_member_that_leaves_ends_the_job_and_names_only_a_rule(stage):
    world = query(stage)
    assert world.refused("m1", "leave", t.Leave(world.query, "only 2 rows")) == "bad-reason"

    world.call("m1", "leave", t.Leave(world.query, "effective-rows"))

    assert (world.job.state, world.job.reason) == (State.FAILED, "m1 left: effective-rows")
    assert world.job.left_out == (t.LeftOut("m1", "effective-rows"),)


def depart(world, org):
    world.bench.members = MemberSet(tuple(member for member in world.bench.members.members if member.org != org))


def test_a_member_that_left_the_network_fails_the_job():
    world = query("reducing")
    depart(world, "m2")
    world.call("m0", "late", t.Late(world.query, 1, t.Phase.REDUCING, 0, "m2"))
    assert (world.job.state, world.job.reason) == (State.FAILED, "m2 left the network")


def test_no_round_opens_without_a_member_that_left_the_network():
    world = query("closing")
    world.call("m2", *world.have())
    depart(world, "m2")
    world.by_all(world.have(), world.orgs[:-1])
    assert (world.job.state, world.job.reason) == (State.FAILED, "m2 can no longer take part: it left the network")


def test_masks_are_required_and_commitments_describe_nothing():
    world = query("proposed")
    assert world.refused("m0", "approve", world.job.approval_for("m0")) == "needs-key"

    world = query("committing")
    _, masked = world.commitment()
    assert world.refused("m0", "commit-from", masked.commit) == "needs-shares"
    assert world.refused("m0", "commit-masked", replace(masked, commit=replace(masked.commit, figure=3))) == "exact-job"

    world = query("committing", 1)
    _, plain = world.commitment()
    peaked = replace(plain, commit=replace(plain.commit, peak_exponent=3))
    assert world.refused("m0", "commit-from", peaked) == "fixed-scale"


@pytest.mark.parametrize("change", [{"data": digest_of(77)}, {"rows": 99}])
def test_a_query_accepts_only_the_data_of_its_study(change):
    world = query("proposed")
    assert world.refused("m0", *world.approval("m0", **change)) == "other-data"


def test_the_analyst_cannot_approve_a_query():
    world = query("proposed")
    assert world.refused(ANALYST, *world.approval("m0")) == "not-participant"


@pytest.mark.parametrize("owners", [2, 3])
@pytest.mark.parametrize("stage", STAGES[1:])
def test_the_analyst_cannot_act_in_a_round(stage, owners):
    world = query(stage, owners)
    before, id_, number, phase = world.job, world.query, world.job.training_round, world.job.phase

    for call in (
        world.commitment(base=digest_of(9)),
        world.commitment(number + 1, digest_of(99)),
        world.prepared(),
        ("unable", t.Unable(id_, 0, "")),
        ("reduced", t.Reduced(id_, number, 0, 0, digest_of(1))),
        ("late", t.Late(id_, number, phase, 0, "m0")),
        ("missing", t.Missing(id_, number, 0, "m0")),
        ("pass-on", t.PassOn(id_, number, 0)),
        ("unable-to-unmask", t.UnableToUnmask(id_, number, "")),
        ("present", t.Present(id_)),
        ("leave", t.Leave(id_, "cell-size")),
        world.have(),
        world.finish(),
    ):
        assert world.refused(ANALYST, *call)
    assert world.job == before
    assert ANALYST not in (*before.current.cohort, *(part.reducer for part in before.current.ranges))


@pytest.mark.parametrize("length", [20, 256, 512, 5_000])
@pytest.mark.parametrize("owners", [1, 2])
def test_every_leaf_has_padding_that_salts_the_root_of_an_unmasked_sum(owners, length):
    world = query("preparing", owners)
    method, prepared = world.prepared()
    job = world.by_all((method, replace(prepared, length=length))).by_all(world.commitment()).job

    assert (job.leaf_values - job.leaf_width) * VALUE_BITS >= 128
    assert max(part.stop for part in job.current.ranges) == job.leaf_count == -(-length // job.leaf_width)


@pytest.mark.parametrize("stage", STAGES)
def test_the_analyst_can_cancel_a_query_in_any_stage(stage):
    world = query(stage)
    assert world.refused("outsider", "end-query", t.EndQuery(world.query)) == "not-participant"

    world.call(ANALYST, "end-query", t.EndQuery(world.query))

    assert (world.job.state, world.job.expires_ms) == (State.WITHDRAWN, None)
    assert world.refused(ANALYST, "end-query", t.EndQuery(world.query)) == "wrong-state"


def test_stop_cannot_make_an_intermediate_state_the_result():
    world = query("closing")
    world.by_all(world.have())
    assert world.refused(ANALYST, "stop", t.Stop(world.query)) == "is-query"


@pytest.mark.parametrize("stage", ["proposed", "committing"])
def test_any_participant_can_end_a_query_that_has_waited_ten_minutes(stage):
    world = query(stage)
    for org in world.orgs[:-1]:
        world.call(org, *(world.approval(org) if stage == "proposed" else world.commitment()))
    began_ms = world.job.proposed_ms if stage == "proposed" else world.job.current.opened_ms
    world.bench.time_ms = began_ms + 600_000 - 2_000

    assert world.refused("m0", "end-query", t.EndQuery(world.query)) == "too-early"
    world.call("m0", "end-query", t.EndQuery(world.query))

    assert (world.job.state, world.job.reason) == (State.FAILED, "waited ten minutes for m2")


@pytest.mark.parametrize(
    ("org", "method", "payload"),
    [
        ("m0", "refuse", lambda id_: t.Refuse(id_, "")),
        (ANALYST, "withdraw", t.Withdraw),
        (ANALYST, "end-query", t.EndQuery),
    ],
)
def test_an_analyst_has_at_most_16_open_queries(org, method, payload):
    world = StudyBench(analysts=(ANALYST, "m0")).activate()
    ids = [world.ask().query for _ in range(16)]
    assert world.bench.refused(ANALYST, "ask", world.question()) == "too-many-queries"
    assert [job.id for job in t.open_queries(world.jobs)] == ids

    world.ask("m0")
    world.call(org, method, payload(ids[3]))
    world.ask()


@pytest.mark.parametrize("stage", ["proposed", "committing"])
def test_queries_are_in_no_list_of_training_jobs(stage):
    world = query(stage)

    assert t.newest_jobs(world.jobs, 10) == t.jobs_of(world.jobs, "m0") == t.jobs_in(world.jobs, *State) == []
    assert t.job_ids_of(world.jobs, "m0") == list(t.job_ids_beginning(world.jobs, "")) == []
    assert t.open_queries(world.jobs) == [world.job]


def test_approvals_share_a_block_only_in_queries():
    world = query("proposed")
    world.call("m0", *world.approval("m0"))
    method, payload = world.approval("m1")
    assert t.TRAINING.methods[method].companions(world.jobs, payload) == {"m1", "m2"}

    id_, _ = world.call("m0", "propose", t.JobTerms("a", "b", world.owners, 1, 1, b""))
    assert t.TRAINING.methods["approve"].companions(world.jobs, t.Approve(id_, digest_of(1), 5)) == frozenset()


def test_an_exact_job_without_a_study_is_a_training_job_that_never_expires():
    bench = ContractBench(t.TRAINING, ORGS)
    id_, _ = bench.call("ada", "propose-job", proposal(2, leaf_values_max=1024))
    bench.call("ada", "approve", t.Approve(id_, digest_of(1), 1000))
    bench.call("bob", "approve", t.Approve(id_, digest_of(1), 1))

    (job,) = t.jobs_of(bench.view, "bob")
    assert (job.exact, job.waits, job.weights, job.expires_ms) == (True, True, (1, 1), None)
    assert bench.refused("ada", "end-query", t.EndQuery(id_)) == "not-query"


@pytest.mark.parametrize(
    ("call", "code"),
    [
        (proposal(aggregation=t.exact_options(2).aggregation), "bad-exact"),
        (proposal(2, aggregation=t.exact_options(3).aggregation), "bad-exact"),
        (proposal(start_with=3), "bad-exact"),
        (proposal(holds_out=True), "bad-exact"),
        (proposal(privacy_cost=5), "bad-exact"),
        (proposal(minimum=3), "bad-minimum"),
        (proposal(study=digest_of(1)), "bad-terms"),
    ],
)
def test_invalid_exact_proposals_are_rejected(call, code):
    assert ContractBench(t.TRAINING, ORGS).refused("ada", "propose-job", call) == code


def test_only_exact_jobs_can_finish():
    world = StudyBench(1)
    world.query, _ = world.call("m0", "propose", t.JobTerms("a", "b", ("m0",), 3, 1, b""))
    assert world.refused("m0", "approve", t.Approve(world.query, digest_of(1), 0)) == "bad-rows"
    world.call("m0", "approve", t.Approve(world.query, digest_of(1), 5))
    world.by_all(world.commitment()).by_all(world.prepared()).by_all(world.commitment()).reduce()

    assert world.refused("m0", *world.finish()) == "not-exact"
