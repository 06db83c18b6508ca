"""A data owner's approval of a study, and what it checks again for every query."""

import pytest

from node.analytics.spec.descriptive import Count
from node.analytics.sums.state import salt_line
from node.app.daemon.studies.agent import DATA_UNUSABLE
from node.app.daemon.studies.data import IDLE_MS
from node.core.permits import EgressPolicy
from node.edge.rpc import OperatorRefusal, StudyOptions
from node.engine.training.algorithms.statistics import OWN_CELLS
from node.ledger.contracts import studies
from tests.tools.approvals import approvals_of, pending_at
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import ANALYST, WAIT_S, rows_of, study_cluster, write_rows

SCORED = {"cohorts": {"all": {}, "scored": {"complete": ("score",)}}}
DROP = {"drop_incomplete": ["score"]}
VETO = {"trim_cohorts": False}


async def test_a_review_shows_vetoes_and_problems_and_stores_nothing():
    async with study_cluster(1) as net:
        study, m1 = await net.propose(SCORED), net.calls("m1")
        write_rows(net.cluster["m1"], [(30, 1, "X", 0), *rows_of("m1")], "other.csv")

        review = await m1.review(study, StudyOptions("rows.csv", choices=VETO))
        dropped = await m1.review(study, StudyOptions("rows.csv", choices=DROP))
        (problem,) = (await m1.review(study, StudyOptions("other.csv")))["problems"]

        assert (review["rows"], review["incomplete"], review["vetoes"]) == (60, ["score"], {"scored": "cohort-size"})
        assert any("--drop-incomplete score" in note for note in review["notes"])
        assert (dropped["incomplete"], dropped["vetoes"], dropped["problems"]) == ([], {}, [])
        assert "'X'" in problem
        for org, options, reason in [
            ("m1", StudyOptions("other.csv"), "does not fit the study"),
            ("m1", StudyOptions(), "--data FILE"),
            ("m1", StudyOptions("absent.csv"), "no file absent.csv"),
            ("m1", StudyOptions("../analyst/card.json"), "outside the member's folder"),
            ("m1", StudyOptions("rows.csv", choices={"drop": 1}), "invalid choices"),
            ("m1", StudyOptions("rows.csv", choices={"omit": ["scor"]}), "score"),
            ("m1", StudyOptions("rows.csv", read_as=("sideways",)), "invalid --read-as"),
            (ANALYST, StudyOptions("rows.csv"), "nothing to do"),
        ]:
            with pytest.raises(OperatorRefusal, match=reason):
                await net.calls(org).approve(study, options)
        assert not list(net.cluster["m1"].folder.approvals.iterdir())
        assert not approvals_of(net.cluster["m1"].folder)
        assert net.read("m1", "studies")[0]["awaited"] == ["m1"]
        assert (await pending_at(net.cluster["m1"]))["study"] == 1


@pytest.mark.tier("release")
async def test_an_amendment_reuses_the_data_and_choices_and_only_queried_cohorts_constrain_it():
    async with study_cluster(1, analyst=False) as net:
        first = await net.propose(SCORED)
        await net.approve("m1", "rows.csv", choices=VETO)
        vetoed = await net.run(Count(cohort="scored"))
        second = await net.propose(SCORED, amends=first)
        await net.approve("m1", "", choices=DROP)
        scored = await net.run(Count(cohort="scored"))
        await net.propose(amends=second)
        await net.approve("m1", "")
        amended = await net.run()

        await net.cluster.kill("m1")
        await net.cluster.restart("m1")
        write_rows(net.cluster["m1"], rows_of("m1"), "copy.csv")
        await net.propose()
        notes = (await net.approve("m1", "copy.csv", choices=VETO)).notes
        unrelated = await net.run()

        assert (vetoed["rule"], vetoed["result"]) == ("cohort-size", None)
        assert (scored["result"]["rows"], scored["result"]["excluded"], amended["result"]["rows"]) == (59, 1, 59)
        assert any("an earlier query used" in note for note in notes)
        assert unrelated["rule"] == "cohort-difference"


async def test_all_sites_check_their_own_cells_once_the_same_rows_were_pooled_with_other_owners():
    async with study_cluster(4, analyst=False) as net:

        async def first_state():
            hold = net.hold_sum("m1")
            query = await net.ask()
            await net.cluster.until(hold.reached.is_set, WAIT_S)
            state = net.cluster["m1"].up.training._store.state(query, 0)
            hold.released.set()
            await net.result(query)
            return state

        await net.start(owners=("m1", "m2", "m3"))
        assert not (await first_state()).startswith(OWN_CELLS, len(salt_line()))
        await net.start(accept=["owners-in-other-studies"])

        assert (await first_state()).startswith(OWN_CELLS, len(salt_line()))
        assert any("the sums of m4" in note for note in net.read("m2", "study", study=net.id.hex())["notes"])


async def test_changed_data_stops_queries_until_it_is_restored():
    async with study_cluster(1) as net:
        await net.start()
        write_rows(net.cluster["m1"], rows_of("m1")[1:])

        refused = await net.ended(await net.ask())
        notes = net.read("m1", "study", study=net.id.hex())["notes"]
        write_rows(net.cluster["m1"], rows_of("m1"))
        assert (await net.run())["result"]["rows"] == 60
        hold = net.hold("m1", "prepared")
        query = await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        write_rows(net.cluster["m1"], rows_of("m1")[1:])
        hold.released.set()

        assert refused["reason"] == f"m1 refused: {DATA_UNUSABLE}"
        assert "rows.csv has changed since it was approved for this study" in notes[0]
        assert (await net.ended(query))["reason"] == "m1 left: computation-failed"


async def test_a_privacy_budget_stops_queries_on_a_data_set_and_on_its_copy(tmp_path):
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as owner:
        await add_rows(net.cluster, "m1/rows", (net.cluster["m1"].folder.root / "rows.csv").read_text(), tmp_path)
        on_copy = await net.start()
        await net.propose()
        await net.approve("m1", "", data_set="m1/rows")
        assert (await net.run())["result"]["rows"] == 60
        hold = net.hold_sum("m1")
        running = await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        await owner.privacy.set_budget("rows", epsilon=8)
        hold.released.set()

        assert (await net.ended(running))["state"] == "failed"
        assert "has a privacy budget" in net.read("m1", "study", study=net.id.hex())["notes"][0]
        assert (await net.ended(await net.ask(study=on_copy)))["state"] == "refused"
        assert "a copy of m1/rows" in net.read("m1", "study", study=on_copy.hex())["notes"][0]
        await net.cluster.until(lambda: net.id not in net.calls("m1").data.workers, WAIT_S)


async def test_the_egress_policy_applies_at_approval_and_to_each_query():
    async with study_cluster(1, settings={"egress": {"k_min": 10, "norm_max": 0.001}}) as net:
        await net.propose()
        with pytest.raises(OperatorRefusal, match=r"egress\.k_min is 10, but the study has k = 5"):
            await net.approve("m1")
        await net.start({"k": 10})
        assert (await net.run())["result"]["rows"] == 60

        net.calls("m1").data._egress = EgressPolicy(values_max=1)

        assert "egress.values_max is 1" in (await net.ended(await net.ask()))["reason"]


async def test_an_invalid_plan_is_listed_but_cannot_be_approved():
    async with study_cluster(1, analyst=False) as net:
        terms = studies.StudyTerms("a", "b", ("m1",), ("m1",), (), 1, net.cluster.clock.now().wall_ms + 10**7, b"[")
        net.id = await net.submit("m1", studies.CONTRACT, "propose", terms)

        assert net.read("m1", "study", study=net.id.hex())["plan"] is None
        with pytest.raises(OperatorRefusal, match="invalid plan"):
            await net.approve("m1")


async def test_an_idle_worker_is_stopped():
    async with study_cluster(1, analyst=False) as net:
        await net.start()
        workers = net.calls("m1").data.workers
        worker = workers[net.id]

        worker.used_ms -= IDLE_MS

        await net.cluster.until(lambda: not workers and worker.client.pid is None, WAIT_S)
