"""Every page and form of the dashboard, in every state. See docs/internals/testing.md#the-dashboard-crawl."""

import os
from itertools import product
from pathlib import Path

import pytest

from node.app.operations.roles import ROLES
from node.web.confirmations import ASKED_ELSEWHERE, HARMLESS
from node.web.i18n import LANGUAGES
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_web import dashboard
from tests.tools.crawl.census import missing_states
from tests.tools.crawl.equivalence import SLOW
from tests.tools.crawl.history import network_with_history
from tests.tools.crawl.history.network import LENDER, OWNER, RECIPIENT, REMOVED, SUSPENDED
from tests.tools.crawl.history.protected import protected_network
from tests.tools.crawl.history.sharing import RULE
from tests.tools.crawl.visits import Visitor, crawl
from tests.tools.inline_statistics import inline_statistics  # noqa: F401

pytestmark = [pytest.mark.usefixtures("inline_statistics", "forked_programs"), pytest.mark.timeout(1_800)]

OTHERS = (RECIPIENT, LENDER, SUSPENDED, REMOVED)
# Chinese comes first, because a form that acts without a confirmation is submitted only once.
ORDERED_LANGUAGES = sorted(LANGUAGES, key="en".__eq__)
EVERYONE = [Visitor(*choice) for choice in product((OWNER, *OTHERS), ROLES[::-1], ORDERED_LANGUAGES)]
THOROUGH_IN_CI = (Visitor(OWNER, "admin", "zh"), Visitor(OWNER, "viewer", "en"))
IN_CI = [
    visitor._replace(is_thorough=visitor in THOROUGH_IN_CI)
    for visitor in EVERYONE
    if visitor.org == OWNER or (visitor.role, visitor.language) == ("admin", "zh")
]

ASKED_IN = {
    "data.join": "web_protection",
    "data.rebuild": "join_lineage",
    "data.remove": "sharing_remotely",
    "data.resume": "opt_out_elsewhere",
    "jobs.abandon": "web_job_states",
    "jobs.propose_draft": "web_modelling",
    "permits.confirm": "permit_commands",
    "programs.allow_task": "web_tasks",
    "sharing.fetch": "sharing_remotely",
    "stats.approve": "web_studies",
    "stats.ask": "web_analysis",
    "stats.repeat": "web_analysis",
    "studies.allow_without": "study_exclusive",
    "studies.propose_draft": "web_analysis",
}
"""The forms whose question needs a longer history, with the test file that answers it."""


async def faults_of(visitors, scratch, unsubmitted=()):
    async with network_with_history(scratch) as network:
        missing = await missing_states(network)
        report = await crawl(network, visitors, unsubmitted)
    lines = [f"The history has no {kind} that is {state}." for kind, state in missing]
    return "\n".join([*lines, str(report)]).strip()


async def test_each_role_and_language_meets_no_fault(tmp_path):
    chosen = [Visitor(*visitor.split(":")) for visitor in os.environ.get("LEPTON_CRAWL", "").split()]

    # Predicting imports torch in a new process, so only the release tier does it.
    if faults := await faults_of(chosen or IN_CI, tmp_path, unsubmitted=["models.predict_here"]):
        pytest.fail(faults, pytrace=False)


@pytest.mark.tier("release")
async def test_each_role_and_language_meets_no_fault_in_any_record_at_any_member(tmp_path):
    if faults := await faults_of(EVERYONE, tmp_path):
        pytest.fail(faults, pytrace=False)


@pytest.mark.tier("release")
async def test_protected_work_has_no_fault_and_no_form_acts_without_a_question(tmp_path, monkeypatch):
    async with protected_network(tmp_path) as network:
        share_held_keys(monkeypatch, network.cluster[OWNER])
        report = await crawl(network, [Visitor(OWNER, "admin", "zh")], unsubmitted=[*SLOW, "data.erase", "stats.ask"])
        async with dashboard(network.cluster) as (_, _, browser):
            for action, fields in typed_forms(network).items():
                page = (await browser.open(f"/do/{action}", fields))[2]
                assert 'name="_seen"' in page, (action, page.partition("<h1")[2][:400])
                report.asked.add(action)

    assert str(report) == ""
    assert report.unasked <= HARMLESS
    assert ASKED_ELSEWHERE - report.asked <= ASKED_IN.keys()
    for action, name in ASKED_IN.items():
        assert f'{action}"' in Path(__file__).with_name(f"test_{name}.py").read_text(), action


def typed_forms(network):
    """The forms that the crawl's plausible values don't get as far as their question."""
    return {
        "contracts.deploy": {"text": RULE.format(name="fresh", data="visits")},
        "contracts.upgrade": {"text": RULE.format(name="limited", data="patients")},
        "data.drop_columns": {"table": "patients", "name": "fewer", "omit[]": "disease"},
        "data.erase": {"name": "visits"},
        "linkages.approve": {
            "linkage": network.ids["linkage"],
            "data_set": "patients",
            "id_columns[]": "nid",
            "ids_max": "1000",
        },
        "privacy.set_budget": {"name": f"{OWNER}/patients", "epsilon": "8"},
        "sharing.authorize": {"name": "visits", "to": RECIPIENT, "accept[]": "purpose-differs"},
        "studies.approve": {"study": network.ids["study"], "data": "data/rows.csv"},
    }
