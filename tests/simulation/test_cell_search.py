"""Each cell that leaves was permitted for its recipient and purpose, and nobody has ended that.

See docs/internals/testing.md.
"""

import sys

import pytest

from node.app.consent.entries.scopes import Scope
from tests.tools.mutation import rewritten
from tests.tools.permit_search.bugs import WIDENINGS
from tests.tools.permit_search.cell_files import INDEX, TITLE
from tests.tools.permit_search.cells import BILLS, BOOK, COPY, JOINED, PURPOSES, SLIM, Cells, ScriptedCells
from tests.tools.permit_search.cells_oracle import Withheld
from tests.tools.permit_search.oracle import Leak
from tests.tools.permit_search.run import run
from tests.tools.variants import sample

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the virtual clock reads /proc")

CARE, MARKETING = PURPOSES


async def permit_in_every_way_and_add_versions(search):
    theme = search.theme
    await theme.add(BOOK, "same")
    for way in (theme.grant, theme.grant_versions, theme.authorize, theme.sign, theme.deploy_rule):
        await way(data=BOOK)
    for change in ("same", INDEX, TITLE, "column", "nested"):
        await theme.add(BOOK, change)


async def extend_to_nested_fields_and_an_index(search):
    theme = search.theme
    await theme.grant(data=BOOK)
    await theme.add(BOOK, INDEX)
    await theme.extend()
    await theme.add(BOOK, "nested")
    await theme.extend()
    await theme.add(BOOK, "nested")


async def ask_for_another_purpose(search):
    theme = search.theme
    await theme.deploy_rule(data=BOOK)
    await theme.add(BOOK, "same", MARKETING)
    await theme.grant(data=BOOK, purpose=MARKETING)
    await theme.add(COPY, purpose=MARKETING)
    await theme.grant(data=COPY)
    await theme.add(BOOK, "same", CARE)
    await theme.copy(BOOK, MARKETING)


async def accept_another_purpose(search):
    theme = search.theme
    await theme.grant(data=BOOK, purpose=MARKETING)


async def share_derivatives_and_end_the_source(search):
    theme = search.theme
    await theme.convert(BOOK)
    await theme.grant(data=SLIM)
    await theme.sign(data=BOOK)
    await theme.copy(BOOK)
    await theme.grant(data=COPY)
    await search.check()
    await theme.revoke()


async def opt_out_of_a_joined_and_copied_data_set(search):
    theme = search.theme
    await theme.add(BILLS)
    await theme.join()
    await theme.copy(BOOK)
    await theme.add(COPY)
    for data in (BILLS, JOINED, COPY):
        await theme.grant(data=data)
    await theme.opt_out(BOOK)


async def run_a_task_and_stop_its_data(search):
    theme = search.theme
    await theme.run_task()
    await search.check()
    await theme.stop_data(BOOK)


WAYS = {f"rows by {way}" for way in ("request", "named versions", "authorization", "signature", "rule")}
SCENARIOS = {
    permit_in_every_way_and_add_versions: {*WAYS, "later version"},
    extend_to_nested_fields_and_an_index: {"rows by extension", "hidden part", "nested field"},
    ask_for_another_purpose: {"rows by rule", "rows by request"},
    accept_another_purpose: {"rows for another purpose"},
    share_derivatives_and_end_the_source: {"rows of a conversion", "rows by signature", "requests.revoke"},
    opt_out_of_a_joined_and_copied_data_set: {"rows of a join", "rows after an opt-out"},
    run_a_task_and_stop_its_data: {"task file", "permits.stop_data"},
}
"""What each must reach."""
FINDERS = {
    "further-columns": (permit_in_every_way_and_add_versions, r"no approver saw: \['name'\]"),
    "earlier-versions": (permit_in_every_way_and_add_versions, "another version"),
    "hidden-parts": (permit_in_every_way_and_add_versions, r"no approver saw: \['index'\]"),
    "nested-fields": (extend_to_nested_fields_and_an_index, r"no approver saw: \['home.street'\]"),
    "purposes": (accept_another_purpose, "is registered for direct care"),
    "purpose-of-an-original": (ask_for_another_purpose, "got west/copy .* is registered for direct care"),
    "purpose-of-a-ruled-version": (ask_for_another_purpose, "got west/book .* is registered for direct care"),
    "agreement-misses-derivatives": (share_derivatives_and_end_the_source, "the limit of an agreement"),
    "opt-out-misses-a-source": (opt_out_of_a_joined_and_copied_data_set, "west/bills .* who opted out"),
    "opt-out-misses-a-copy": (opt_out_of_a_joined_and_copied_data_set, "west/copy .* who opted out"),
    "derivatives-keep-access": (share_derivatives_and_end_the_source, "has ended by requests.revoke"),
    "files-reach-any-lender": (run_a_task_and_stop_its_data, "a task that doesn't name it"),
}
"""The scenario that shows each bug, and the oracle's reason."""


def play(scenario, folder):
    return run(ScriptedCells, 1, folder, scenario)


@pytest.mark.parametrize("scenario", sample(SCENARIOS, permit_in_every_way_and_add_versions))
def test_scenario_releases_only_permitted_cells(scenario, tmp_path):
    assert SCENARIOS[scenario] <= play(scenario, tmp_path).keys()


@pytest.mark.parametrize("bug", sample(WIDENINGS, "purposes"))
def test_oracle_finds_a_permit_that_widens(bug, tmp_path):
    scenario, reason = FINDERS[bug]

    with rewritten(*WIDENINGS[bug]).applied(), pytest.raises(Leak, match=reason):
        play(scenario, tmp_path)


@pytest.mark.tier("release")
def test_oracle_finds_a_monthly_extract_that_is_withheld(tmp_path):
    mutant = rewritten(Scope.includes, "self.first <= position", "self.first == position")

    with mutant.applied(), pytest.raises(Withheld):
        play(permit_in_every_way_and_add_versions, tmp_path)


@pytest.mark.tier("release")
@pytest.mark.parametrize("seed", range(1, 13))
def test_only_permitted_cells_leave_after_random_steps(seed, tmp_path):
    reached = run(Cells, seed, tmp_path, steps=25)

    assert any(situation.startswith("rows by") for situation in reached)
