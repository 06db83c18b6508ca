"""What an owner is shown of an amendment, and what carries over from its last approval."""

import html
import re

import pytest

from node.edge.rpc import OperatorRefusal, StudyOptions
from node.ledger.contracts import studies
from tests.members.test_web import dashboard
from tests.tools.approvals import lose_approval
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import PLAN, rows_of, study_cluster, write_rows


def with_score_as(*names):
    """The plan, with these columns instead of `score`."""
    others = {name: column for name, column in PLAN["columns"].items() if name != "score"}
    return {"columns": others | {name: {"kind": "numeric"} for name in names}}


async def review(net, data="", **options):
    return await net.calls("m1").review(net.id, StudyOptions(data, **options))


@pytest.mark.tier("release")
async def test_changes_refer_to_the_last_approved_version():
    moved = {"columns": PLAN["columns"] | {"age": PLAN["columns"]["age"] | {"cuts": (40.0, 50.5, 60.0)}}}
    questions = []
    async with study_cluster(1) as net:
        first = await net.start()
        study = (await net.propose(moved, amends=await net.propose(moved, amends=first, quota=7), quota=7)).hex()

        async with dashboard(net.cluster) as (_, _, browser):
            page = html.unescape((await browser.open(f"/studies/{study}"))[2])
        async with net.cluster["m1"].connect(confirm=questions.append) as owner:
            details = await owner.studies.get(study)
            await owner.studies.approve(study)

        (compared,) = details["comparisons"]
        assert compared["study"] == first.hex()
        assert ["quota", "7 queries (was: 99 queries)"] in compared["changes"]
        assert f"changes since study {first.hex()[:8]}: cuts of age: adds '50.5'" in questions[0].notes
        assert "adds '50.5'" in page


@pytest.mark.tier("release")
async def test_changes_include_those_to_a_version_from_which_the_owner_withdrew():
    async with study_cluster(1) as net:
        first = await net.start()
        stricter = await net.start({"k": 20}, amends=first)
        await net.submit("m1", studies.CONTRACT, "withdraw", studies.Withdraw(stricter, ""))
        study = await net.propose(amends=stricter)

        details, notes = net.read("m1", "study", study=study.hex()), (await review(net))["notes"]

    ended, kept = details["comparisons"]
    assert (ended["study"], ended["ended"], ended["changes"][-1]) == (stricter.hex(), True, ["k", "5 (was: 20)"])
    assert (kept["study"], kept["ended"], "k" in dict(kept["changes"])) == (first.hex(), False, False)
    assert f"changes since study {stricter.hex()[:8]}, which you ended: k: 5 (was: 20)" in notes


@pytest.mark.tier("release")
async def test_the_amended_version_is_compared_even_if_the_owner_ended_a_later_one():
    async with study_cluster(2) as net:
        first = await net.start()
        amended = await net.start({"k": 20}, amends=first)
        pending = await net.propose({"k": 30}, amends=amended)
        await net.approve("m1")
        await net.submit("m1", studies.CONTRACT, "withdraw", studies.Withdraw(amended, ""))
        await net.cluster.until(lambda: net.read("m1", "study", study=pending.hex())["state"] == "withdrawn")
        study = await net.propose({"k": 20}, amends=amended)

        compared = net.read("m1", "study", study=study.hex())["comparisons"]

    assert [(one["study"], dict(one["changes"]).get("k")) for one in compared] == [
        (pending.hex(), "20 (was: 30)"),
        (amended.hex(), None),
        (first.hex(), "20 (was: 5)"),
    ]


async def test_an_omitted_column_stays_omitted_until_the_owner_includes_it():
    async with study_cluster(1, analyst=False) as net:
        await net.propose(with_score_as("score", "Score"))
        assert (await review(net, "rows.csv", choices={"omit": ["score"]}))["choices"]["omit"] == ["score", "Score"]
        await net.approve("m1", choices={"omit": ["score"]})
        await net.propose(with_score_as(), amends=net.id)
        await net.approve("m1", "")

        await net.propose(with_score_as("SCORE_"), amends=net.id)

        assert (await review(net))["choices"]["omit"] == ["SCORE_"]
        assert (await review(net, "rows.csv"))["choices"]["omit"] == ["SCORE_"]
        included = await review(net, choices={"include": ["SCORE_"]})
        assert included["choices"]["omit"] == []
        assert included["problems"] == []
        is_change = [note.startswith("changes since study") for note in included["notes"]]
        assert (is_change[-1], is_change) == (True, sorted(is_change))


@pytest.mark.tier("release")
async def test_changing_an_omission_after_a_query_stops_until_it_is_accepted_once():
    warning = "WARNING: you change whether you omit {!r}, after the study has had queries"

    async def notes(**choices):
        return " ".join((await review(net, choices=choices))["notes"])

    async with study_cluster(1) as net:
        first = await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        await net.propose(amends=first)
        assert "you change whether" not in await notes(omit=["age"])
        await net.run(study=first)

        kept = await notes()
        assert ("lacks your rows, so comparing it" in kept, "you change whether" in kept) == (True, False)
        assert warning.format("age") in await notes(omit=["age"])
        assert warning.format("score") in await notes(include=["score"])

        with pytest.raises(OperatorRefusal, match="add --accept omissions-changed"):
            await net.approve("m1", "", choices={"include": ["score"]})
        await net.approve("m1", "", choices={"include": ["score"]}, accept=["omissions-changed"])
        await net.propose(amends=net.id)
        assert (await review(net))["problems"] == []
        assert "--accept omissions-changed" in (await review(net, choices={"omit": ["age"]}))["problems"][0]


@pytest.mark.tier("release")
async def test_an_amendments_page_names_the_columns_that_stay_omitted():
    async with study_cluster(1) as net, dashboard(net.cluster) as (_, _, browser):
        await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        await net.propose(amends=net.id)

        page = (await browser.open(f"/studies/{net.id.hex()}"))[2]

    used = page.partition("in these columns only:")[2].partition("</p>")[0]
    assert ("age" in used, "score" in used) == (True, False)
    assert "they stay left out: score." in page
    assert ('name="include[]" value="score"' in page, 'name="omit[]" value="score"' in page) == (True, False)


async def test_an_omitted_column_cannot_return_under_a_new_name_in_a_new_table():
    async with study_cluster(1, analyst=False) as net:
        await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        await net.propose(with_score_as(), amends=net.id)
        await net.approve("m1", "")
        root = net.cluster["m1"].folder.root
        (root / "renamed.csv").write_text((root / "rows.csv").read_text().replace("score", "points"))

        await net.propose(with_score_as("points"), amends=net.id)

        with pytest.raises(OperatorRefusal, match=r"you omitted score.*--omit points"):
            await review(net, "renamed.csv")
        for choice, omitted in (("omit", ["points"]), ("include", [])):
            assert (await review(net, "renamed.csv", choices={choice: ["points"]}))["choices"]["omit"] == omitted


async def test_a_refused_approval_does_not_include_a_renamed_column():
    async with study_cluster(2, analyst=False) as net:
        first = await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        root = net.cluster["m1"].folder.root
        (root / "renamed.csv").write_text((root / "rows.csv").read_text().replace("score", "points"))
        mistake = await net.propose(with_score_as("points"), amends=first)
        await net.approve("m1", "renamed.csv", choices={"include": ["points"]})
        async with net.cluster["m1"].connect() as owner:
            await owner.studies.refuse(mistake.hex(), "That was a mistake.")

        await net.propose(with_score_as("points"), amends=first)

        with pytest.raises(OperatorRefusal, match=r"you omitted score.*--omit points"):
            await review(net, "renamed.csv")


async def test_an_approval_that_the_owner_took_back_only_adds_omissions():
    async with study_cluster(2, analyst=False) as net:
        first = await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        await net.approve("m2")
        mistake = await net.propose(amends=first, quota=7)
        await net.approve("m1", "", choices={"include": ["score"], "omit": ["age"]})
        async with net.cluster["m1"].connect() as owner:
            await owner.studies.refuse(mistake.hex(), "That was a mistake.")

        await net.propose(amends=first, quota=7)

        reviewed = await review(net)
        assert sorted(reviewed["choices"]["omit"]) == ["age", "score"]
        assert f"changes since study {first.hex()[:8]}: quota: 7 queries (was: 99 queries)" in reviewed["notes"]


@pytest.mark.parametrize("data", ["rows.csv", "other.csv"])
async def test_a_refusal_that_arrives_after_the_last_approval_still_takes_the_approval_back(data):
    async with study_cluster(2, analyst=False) as net:
        first = await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        await net.approve("m2")
        write_rows(net.cluster["m1"], rows_of("m3"), "other.csv")
        mistake = await net.propose(amends=first, quota=7)
        await net.approve("m1", data, choices={"include": ["score"]})
        await net.approve("m2")
        async with net.cluster["m1"].connect() as owner:
            await owner.studies.refuse(mistake.hex(), "That was a mistake.")

        await net.propose(amends=mistake, quota=7)

        reviewed = await review(net, "rows.csv")
        assert reviewed["choices"]["omit"] == ["score"]
        assert f"changes since study {first.hex()[:8]}: quota: 7 queries (was: 99 queries)" in reviewed["notes"]
        if data == "rows.csv":
            assert (await review(net))["choices"]["omit"] == ["score"]
        else:
            with pytest.raises(OperatorRefusal, match="which had other data"):
                await review(net)


async def test_options_carry_over_from_another_branch_under_another_spelling_or_approval_stops():
    choices = {"missing": {"score": ["7"]}, "real": {"score": ["999"]}, "drop_incomplete": ["score"]}
    async with study_cluster(1, analyst=False) as net:
        first = await net.start()
        branch = await net.propose(amends=first)
        sibling = await net.propose(with_score_as("Score"), amends=first)
        removal = await net.propose(with_score_as(), amends=first)
        net.id = branch
        await net.approve("m1", "", choices=choices | {"trim_cohorts": False}, read_as=("missing=age=21",))
        await net.submit("m1", studies.CONTRACT, "withdraw", studies.Withdraw(branch, ""))

        net.id = sibling
        notes = (await review(net, read_as=("decimal-point",)))["notes"]
        net.id = removal

        assert (
            "these options of your earlier approval still apply: --drop-incomplete Score --missing Score=7 "
            "--real Score=999 --read-as missing=age=21 --no-trim-cohorts"
        ) in notes
        with pytest.raises(OperatorRefusal, match="removes the column of your option --drop-incomplete score"):
            await net.approve("m1", "")


@pytest.mark.tier("release")
async def test_a_hint_that_a_new_one_overrides_no_longer_applies():
    async with study_cluster(1, analyst=False) as net:
        await net.propose()
        await net.approve("m1", read_as=("day-first", "missing=age=21"))
        await net.propose(amends=net.id)

        notes = (await review(net, read_as=("month-first",)))["notes"]

        assert "these options of your earlier approval still apply: --read-as missing=age=21" in notes
        assert not any("day-first" in note for note in notes)


@pytest.mark.tier("release")
async def test_options_carry_over_if_the_owner_names_the_same_table_again():
    async with study_cluster(1, analyst=False) as net:
        await net.propose()
        await net.approve("m1", choices={"missing": {"score": ["7"]}, "drop_incomplete": ["score"]})
        write_rows(net.cluster["m1"], rows_of("m3"), "other.csv")
        options = "--drop-incomplete score --missing score=7"

        await net.propose(amends=net.id)

        same, other = await review(net, "rows.csv"), await review(net, "other.csv")
        assert f"these options of your earlier approval still apply: {options}" in same["notes"]
        assert same["problems"] == []
        assert re.fullmatch(
            f"(?s)these options no longer apply: {options}.*--accept options-dropped", *other["problems"]
        )


async def test_an_amendment_keeps_the_approved_version_of_the_data_or_stops(tmp_path):
    async with study_cluster(1, analyst=False) as net:
        m1 = net.cluster["m1"]
        await add_rows(net.cluster, "m1/rows", (m1.folder.root / "rows.csv").read_text(), tmp_path)
        await net.propose(amends=await net.start())
        write_rows(m1, rows_of("m3"))
        with pytest.raises(OperatorRefusal, match=r"rows\.csv has changed since your earlier approval"):
            await net.approve("m1", "")
        await net.approve("m1", "", data_set="m1/rows")
        await add_rows(net.cluster, "m1/rows", (m1.folder.root / "rows.csv").read_text(), tmp_path)

        await net.propose(amends=net.id)

        assert (await review(net))["rows"] == 60
        assert (await review(net, data_set="m1/rows"))["rows"] == 80


async def test_an_owner_approves_versions_only_in_the_order_of_their_proposals():
    async with study_cluster(1, analyst=False) as net:
        first = await net.start()
        earlier, later = await net.propose(amends=first), await net.propose(amends=first, quota=500)
        await net.approve("m1", "")

        net.id = earlier

        with pytest.raises(OperatorRefusal, match=f"approved a later version of this study, {later.hex()[:8]}"):
            await net.approve("m1", "")


@pytest.mark.tier("release")
async def test_an_amendment_stops_waiting_once_an_awaited_owner_has_approved_a_later_one():
    async with study_cluster(2, analyst=False) as net, net.cluster["m2"].connect() as other:
        first = await net.start()
        earlier, later = await net.propose(amends=first), await net.propose(amends=first, quota=500)

        async def waiting():
            return [study["id"] for study in (await other.studies.waiting())[0]]

        assert await waiting() == [later.hex(), earlier.hex()]

        await net.approve("m1", "")

        await net.cluster.until(lambda: "m1" in net.read("m2", "study", study=later.hex())["sites"])
        assert await waiting() == [later.hex()]
        assert (await other.studies.get())["id"] == later.hex()


@pytest.mark.tier("release")
async def test_approval_warns_that_a_lost_record_had_options():
    async with study_cluster(1, analyst=False) as net:
        first = await net.propose()
        await net.approve("m1", choices={"omit": ["score"]})
        lose_approval(net.cluster["m1"].folder, first)

        await net.propose(amends=first)

        assert any(
            "is lost, so the options that you added there" in note for note in (await review(net, "rows.csv"))["notes"]
        )
        with pytest.raises(OperatorRefusal, match="cannot reuse your earlier approval"):
            await review(net)

        with pytest.raises(OperatorRefusal, match="add --accept approval-record-lost"):
            await net.approve("m1", choices={"omit": ["score"]})
        await net.approve("m1", choices={"omit": ["score"]}, accept=["approval-record-lost"])
        await net.propose(amends=net.id)

        reviewed = await review(net)
        assert reviewed["choices"]["omit"] == ["score"]
        assert not any("is lost" in note for note in reviewed["notes"])


@pytest.mark.tier("release")
async def test_approval_does_not_claim_that_the_data_differs_if_the_record_is_lost():
    async with study_cluster(2, analyst=False) as net:
        first = await net.start()
        await net.run()
        lose_approval(net.cluster["m1"].folder, first)

        await net.propose(amends=first)

        (note,) = [note for note in (await review(net, "rows.csv"))["notes"] if "the data that answered" in note]
        assert note.startswith("WARNING: cannot tell whether")
