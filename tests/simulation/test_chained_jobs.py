"""Scenarios of `scripts/search training --only members`, and proof that its oracle notices broken rules."""

import pytest

from tests.tools.chained_jobs.bugs import BUGS
from tests.tools.chained_jobs.run import run
from tests.tools.chained_jobs.scenario import SEALED_STEPS, Cheat, Fault, Scenario, draw
from tests.tools.training_search.oracles import Violation
from tests.tools.variants import in_release, sample

ERASED_VETO = Scenario("vetoed", 2, cheat=Cheat("cancels", "m2", 0, ("m1",)))
LOST_LOG = Scenario("private", 2, (Fault("lose-log", "m1", "Total"),))
REPEATED_NOISE = Scenario("private", 2, (Fault("crash", "m1", "Opening", 1),))
RELAYED = Scenario("vetoed", 2, relayed=("m1", "m2"))
LOST_VETO = Scenario(
    "guarded",
    2,
    (Fault("isolate", "m2", "Contribute", 2, duration_s=4), Fault("crash", "m2", "Contribute", 2, delay_s=0.5)),
    late_veto=("m2", 2),
)
"""m2 crashes after it has signed its veto, which no other member has received."""
FOUND_BY = {
    "queries are not sealed": (ERASED_VETO, "m1 read another total than the plain sum"),
    "a seal is not recorded": (Scenario("vetoed", 2), "without a seal in its journal"),
    "a sum may have a second seal": (ERASED_VETO, "m1 read another total than the plain sum"),
    "a repeat has another dither": (Scenario("guarded", 2, (Fault("crash", "m1", "Opening", 3),)), "the job failed"),
    "a repeat draws new noise": (REPEATED_NOISE, "the job failed"),
    "a lost log is replaced": (LOST_LOG, "m1 sent two vectors"),
    "sums never take a relay": (RELAYED, "did not resume"),
}


@pytest.mark.parametrize("seed", sample(range(14), 3))
def test_jobs_survive_random_faults(seed, tmp_path):
    reached = run(draw(seed), tmp_path)

    assert any(situation.startswith(draw(seed).kind) for situation in reached)


@pytest.mark.parametrize(
    ("scenario", "situation"),
    [
        pytest.param(ERASED_VETO, "query cancels, left: computation-failed", id="erased veto"),
        pytest.param(LOST_VETO, "guarded left: effective-rows", id="late veto"),
        in_release(LOST_LOG, "private left: computation-failed", id="lost log"),
        in_release(REPEATED_NOISE, "private done", id="repeated noise"),
        in_release(RELAYED, "done through a relay", id="relay"),
        in_release(
            Scenario("trees", 2, cheat=Cheat("doubles", "m2", 6, ("m1",))), "trees doubles, done", id="steered trees"
        ),
    ],
)
def test_a_scenario_has_its_outcome(scenario, situation, tmp_path):
    assert run(scenario, tmp_path)[situation] == 1


@pytest.mark.tier("release")
def test_a_query_survives_a_crash_before_every_step(tmp_path):
    faults = tuple(Fault("crash", "m1", step) for step in SEALED_STEPS)

    reached = run(Scenario("exact", 3, faults), tmp_path)

    assert reached.keys() >= {"exact done", *(f"crash at {step}" for step in SEALED_STEPS)}


@pytest.mark.tier("release")
@pytest.mark.parametrize("bug", sample(BUGS, "a sum may have a second seal", "a lost log is replaced"))
def test_the_search_notices_a_broken_rule(bug, tmp_path):
    scenario, violation = FOUND_BY[bug]

    with BUGS[bug](), pytest.raises(Violation, match=violation):
        run(scenario, tmp_path)
