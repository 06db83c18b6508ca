"""Drafting a study and asking its queries in the dashboard gives what the client gives."""

import html
import re

import pytest

from node.analytics.spec.plan import COHORTS_MAX, parse_plan
from node.api import Member
from node.app.authoring.files.studyfile import read_study_file
from node.app.folder.users import Users
from node.web.query_forms import TITLES, kinds_of
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_roles import upload
from tests.tools.crawl.checks import text_faults
from tests.tools.crawl.document import Document
from tests.tools.crawl.filling import filled
from tests.tools.inline_statistics import inline_statistics  # noqa: F401
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import PLAN, WAIT_S, study_cluster

pytestmark = [pytest.mark.usefixtures("inline_statistics"), pytest.mark.tier("release")]

CHINESE = {"Accept-Language": "zh"}
NAME = ("name", "队列")
ROWS = "patient_id,age,sex,days,died,stage\n" + "".join(
    f"P{at},{999 if at % 40 == 0 else 30 + at * 7 % 50},{'FM'[at % 2]},{1 + at * 37 % 1500},{int(at % 5 < 3)},"
    f"{'IV' if at == 7 else 'I' * (1 + at % 3)}\n"
    for at in range(400)
)
QUERIES = [
    ("count", {"cohort": "age_from_50"}, {"cohort": "age_from_50"}),
    ("table1", {"variables[]": "age", "by": "sex", "tests": "yes"}, {"variables": ["age"], "by": "sex", "tests": True}),
    ("crosstab", {"row": "sex", "column": "died"}, {"row": "sex", "column": "died"}),
    ("histogram", {"column": "age"}, {"column": "age"}),
    (
        "glm",
        {"outcome": "died", "terms[]": "sex", "family": "binomial", "ref[lines]": "sex=M"},
        {"formula": "died ~ sex", "family": "binomial", "ref": {"sex": "M"}},
    ),
    ("km", {"time": "days", "event": "died", "at[lines]": "365"}, {"time": "days", "event": "died", "at": [365]}),
    ("cox", {"time": "days", "event": "died", "terms[]": "age"}, {"formula": "Surv(days, died) ~ age"}),
]
"""Each kind, with its form's entries and the client's arguments."""


def extract(count):
    rows = (f"{30 + at % 41},{at / 8},{'FM'[at % 2]},{int(at % 3 == 0)}\n" for at in range(count))
    return "age,score,sex,disease\n" + "".join(rows)


def faults_in(page):
    return list(text_faults(Document(page), "zh"))


async def drafted(user, **choices):
    """The review of a new draft, in Chinese, and the fields that its form sends."""
    fields = {"upload@": await upload(user, "rows.csv", ROWS), **choices}
    address = (await user.open("/do/studies.new", fields))[1]["Location"]
    page = (await user.open(address, **CHINESE))[2]
    (form,) = [form for form in Document(page).forms if form.action == "/do/studies.propose_draft"]
    return page, filled(form)


async def proposed(user, fields):
    """Returns the study's id."""
    _, headers, page = await user.confirm("/do/studies.propose_draft", fields)
    return re.search("/studies/([0-9a-f]{64})", headers.get("Location", page))[1]


async def test_an_analyst_proposes_the_commands_draft_and_gets_the_commands_results(tmp_path):
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, login, _), m1.connect() as client:
        table = m1.folder.root / "rows.csv"
        table.write_text(ROWS)
        (tmp_path / "study.toml").write_text((await client.studies.draft(table)).text)
        expected = read_study_file(tmp_path / "study.toml")
        ann = await signed_in(m1, login, "ann", roles=["analyst"])

        review, fields = await drafted(ann)
        study = await client.studies.get(await proposed(ann, fields))

        assert faults_in(review) == []
        assert parse_plan(study["plan"]) == expected.plan
        assert (study["name"], study["purpose"], study["quota"]) == (expected.name, expected.purpose, expected.quota)
        assert Users(m1.folder).get("ann").assigned == (study["id"],)

        await client.studies.refuse(study["id"], "Another one follows.")
        _, fields = await drafted(ann)
        repeated = [*fields, ("subgroups[lines]", "age >= 50\n" * (COHORTS_MAX + 1))]
        refusal = (await ann.open((await ann.open("/do/studies.propose_draft", repeated))[1]["Location"]))[2]
        assert "The field “Subgroups” is too long." in refusal
        id_ = await proposed(ann, [*fields, ("without[]", "stage"), ("subgroups[lines]", "age >= 50;"), NAME])
        assert "stage" not in str((await client.studies.get(id_))["plan"])
        await client.studies.approve(id_, table)

        assert [kind for kind, *_ in QUERIES] == list(kinds_of(expected.plan))
        for kind, entries, arguments in QUERIES:
            assert faults_in((await ann.open(f"/studies/{id_}/ask/{kind}", **CHINESE))[2]) == []
            _, headers, _ = await ann.confirm("/do/stats.ask", {"study": id_, "kind": kind, **entries})
            asked = await client.stats.result(headers["Location"].removeprefix("/queries/"))
            own = await getattr(client.stats, kind)(study=id_, **arguments)

            assert {**asked.json, "id": ""} == {**own.json, "id": ""}, kind
            page = (await ann.open(headers["Location"]))[2]
            assert html.escape(own.report.title) in page
            assert "lepton study amend" not in page, kind


async def test_a_private_query_names_its_cost_first_and_is_paid_once(tmp_path):
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, _, admin), m1.connect() as client:
        m1.write_keys()
        await add_rows(net.cluster, "m1/patients", ROWS, tmp_path)
        await client.privacy.set_budget("patients", epsilon=8)
        review, fields = await drafted(admin, disclosure="private", epsilon=4, **{"ranges[lines]": "age=0,120"})
        unconfirmed = [field for field in fields if field[0] != "confirmed_public"]
        refusal = (await admin.open((await admin.open("/do/studies.propose_draft", unconfirmed))[1]["Location"]))[2]
        id_ = await proposed(admin, [*fields, NAME])
        await client.studies.approve(id_, data_set="patients", missing=["stage=IV"])
        query = {"study": id_, "kind": "count", "spend": "25"}

        question = html.unescape((await admin.open("/do/stats.ask", query))[2])
        before = (await client.studies.get(id_))["privacy"]["remaining_share"]
        address = (await admin.confirm("/do/stats.ask", query))[1]["Location"]
        await client.stats.result(address.removeprefix("/queries/"))
        repeated = (await admin.open("/do/stats.ask", query))[2]
        excessive = (await admin.open("/do/stats.ask", {**query, "spend": "80"}, **CHINESE))[2]

        assert faults_in(review) + faults_in(excessive) == []
        assert "Confirm that the plan is public" in refusal
        assert "25% of the study's budget of ε = 4" in question
        assert ("Nothing was spent" in repeated, address in repeated) == (True, True)
        after = (await client.studies.get(id_))["privacy"]["remaining_share"]
        assert (before, after) == (1, pytest.approx(0.75, abs=1e-5))


@pytest.mark.tier("ci")
async def test_only_an_assigned_analyst_asks_and_a_blocked_query_says_so():
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, login, _):
        cohorts = PLAN["cohorts"] | {"oldest": {"where": ("age >= 200",)}}
        study = (await net.start({"cohorts": cohorts})).hex()
        ann = await signed_in(m1, login, "ann", roles=["analyst"])
        form, query = f"/studies/{study}/ask/count", {"study": study, "kind": "count", "cohort": "oldest"}

        assert [(await ann.open(form))[0], (await ann.open("/do/stats.ask", query))[0]] == [403, 403]
        assert "“Ask a query” needs the role assigned analyst or admin" in (await ann.open(f"/studies/{study}"))[2]
        async with Member(m1.folder.root) as client:
            await client.users.assign("ann", studies=[study])
            for wrong in ({"kind": "validate"}, {"kind": "cancel"}, {"kind": "crosstab"}, {"spend": "5"}):
                assert (await ann.open("/do/stats.ask", query | wrong))[0] == 422, wrong
            confirmed = await ann.confirmed("/do/stats.ask", query)
            assert await client.stats.list(study) == []

        address = (await ann.open("/do/stats.ask", confirmed))[1]["Location"]
        await net.ended(bytes.fromhex(address.removeprefix("/queries/")))
        page = (await ann.open(address))[2]

        assert f'href="{form}"' in (await ann.open(f"/studies/{study}"))[2]
        assert ('<span class="state blocked">blocked</span>' in page, "`" in page) == (True, False)


async def test_an_amendment_adds_a_cohort_and_an_exact_study_has_every_form():
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, _, admin), m1.connect() as client:
        study = (await net.start()).hex()
        fields = {"study": study, "where[lines]": "age < 40", "cohort": "young", "disclosure": "exact"}

        assert (await admin.open("/do/studies.amend", {**fields, "k": "3"}))[0] == 422, "its question would omit k"
        page = (await admin.confirm("/do/studies.amend", {**fields, "_back": "/studies/{id}"}, **CHINESE))[2]
        amendment = await client.studies.get(re.search("/studies/([0-9a-f]{64})", page)[1])
        await client.studies.approve(amendment["id"], accept_exact=True)

        assert faults_in(page) == []
        assert list(amendment["plan"]["cohorts"]["young"]["where"]) == ["age < 40"]
        for kind in TITLES:
            form = (await admin.open(f"/studies/{amendment['id']}/ask/{kind}", **CHINESE))[2]
            assert ('action="/do/stats.ask"' in form, faults_in(form)) == (True, []), kind

        entries = {"formula": "score ~ age", "family": "gaussian", "weights": "age"}
        query = {"study": amendment["id"], "kind": "glm", "contrasts[lines]": "10 * age", **entries}
        for more, arguments in (({}, {}), ({"weights": "", "impute": "2"}, {"weights": None, "impute": 2})):
            address = (await admin.confirm("/do/stats.ask", query | more))[1]["Location"]
            asked = await client.stats.get(address.removeprefix("/queries/"))
            own = await client.stats.glm(study=amendment["id"], contrasts=["10 * age"], **entries | arguments)
            assert asked["query"] == (await client.stats.get(own.id))["query"]


async def test_after_a_refresh_the_earlier_queries_are_asked_again_on_the_new_rows(tmp_path):
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, _, admin), m1.connect() as client:
        await add_rows(net.cluster, "m1/rows", extract(60), tmp_path)
        first = (await net.propose()).hex()
        await client.studies.approve(first, data_set="rows")
        before = await client.stats.count(study=first)
        await add_rows(net.cluster, "m1/rows", extract(80), tmp_path)
        fields = {"study": first, "_back": "/studies/{id}"}

        question = (await admin.open("/do/studies.refresh", fields))[2]
        page = (await admin.confirm("/do/studies.refresh", fields))[1]["Location"]
        second = page.removeprefix("/studies/")
        await net.cluster.until(lambda: net.read("m1", "study", study=second)["deferred"] == ["m1"], WAIT_S)
        await client.studies.approve(second)
        listed = (await admin.open(f"{page}/repeat", **CHINESE))[2]
        (form,) = [form for form in Document(listed).forms if form.action == "/do/stats.repeat"]
        address = (await admin.confirm("/do/stats.repeat", filled(form)))[1]["Location"]
        after = await client.stats.result(address.removeprefix("/queries/"))

        assert "m1: version 1 to 2" in question
        assert f'href="{page}/repeat"' in (await admin.open(page))[2]
        assert faults_in(listed) == []
        assert (before.json["rows"], after.json["rows"]) == (60, 80)


async def test_no_question_says_that_a_data_owner_takes_no_part():
    async with study_cluster(2, analyst=False) as net, dashboard(net.cluster) as (_, _, admin):
        study = (await net.start()).hex()
        _, fields = await drafted(admin)

        proposal = (await admin.open("/do/studies.propose_draft", fields))[2]
        query = (await admin.open("/do/stats.ask", {"study": study, "kind": "count"}))[2]
        form = (await admin.open(f"/studies/{study}/ask/count"))[2]

        for question in (proposal, query):
            assert ('name="_seen"' in question, "take no part" in question) == (True, False)
        assert ('value="older"' in form, 'value="all"' in form) == (True, False)
