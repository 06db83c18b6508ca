"""Every page and form of the dashboard, in every state. See docs/internals/testing.md#the-dashboard-crawl."""

import os
from itertools import product

import pytest

from node.app.operations.roles import ROLES
from node.web.i18n import LANGUAGES
from tests.tools.crawl.census import missing_states
from tests.tools.crawl.history import network_with_history
from tests.tools.crawl.history.network import LENDER, OWNER, RECIPIENT, REMOVED, SUSPENDED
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
