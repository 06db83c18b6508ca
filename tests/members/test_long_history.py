"""A member's recurring work doesn't grow with its history. The tests count work instead of timing it."""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from node.api import permits
from node.app.consent.entries import imported_scopes
from node.app.consent.entries.shown import Shown
from node.app.daemon import exclusion_watch
from node.app.daemon.consent.scoping import Scoping
from node.engine.transfer.retirements import RetirementWatch
from node.web import permits as permits_page
from node.web.pages import live_pause_s
from tests.tools.aged_member import new_history
from tests.tools.inline_workers import inline_training

pytestmark = pytest.mark.tier("release")

GRANTS = 3


@pytest.fixture
async def history():
    with inline_training():
        async with new_history() as history:
            for _ in range(GRANTS):
                await history.add_grant()
            yield history


@contextmanager
def calls_of(owner, name):
    with patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as mock:
        yield mock.call_args_list


async def test_the_status_reads_no_grant_or_data_set_after_the_blocks_of_a_job(history):
    await history.client.status()
    await history.add_job()

    with calls_of(Shown, "grant") as grants, calls_of(exclusion_watch, "retired_by") as markers:
        status = history.cluster["m1"].up.backend.status()

    assert (status["unconfirmed"], len(grants), len(markers)) == ([], 0, 0)


async def test_the_status_compares_the_grants_after_a_new_one(history):
    await history.client.status()
    await history.add_grant()

    with calls_of(Shown, "grant") as grants:
        history.cluster["m1"].up.backend.status()

    assert len(grants) == GRANTS + 1


async def test_scopes_are_looked_up_only_after_a_new_grant(history):
    node = history.cluster["m1"].up
    scoping = Scoping(node.org, node.store.state, node.journal, node._vault)
    scoping._import_scopes()

    with calls_of(imported_scopes, "scopes_of") as idle:
        scoping._import_scopes()
    await history.add_grant()
    with calls_of(imported_scopes, "scopes_of") as changed:
        scoping._import_scopes()

    assert (len(idle), len(changed)) == (0, GRANTS + 1)


async def test_asking_for_retirements_reads_none_of_the_own_records(history):
    node = history.cluster["m1"].up
    vault = node._vault()

    with patch.object(vault.records, "look", wraps=vault.records.look) as look:
        await RetirementWatch(node.store.state, node.fetcher, lambda: vault).ask(everything=True)

    assert look.call_count == 0


async def test_the_page_of_one_permit_describes_no_other(history):
    (grant, *_) = await history.client.permits.list()
    app = SimpleNamespace(state=SimpleNamespace(folder=history.cluster["m1"].folder.root))
    request = SimpleNamespace(app=app, query_params={"id": grant["id"]})

    with patch.multiple(permits_page, require_role=Mock(), may=Mock()), calls_of(permits, "summary_of") as summaries:
        page = await permits_page.permits(history.client, request)

    assert (page.facts["permits"], len(summaries)) == ([grant], 1)


@pytest.mark.parametrize(("characters", "pause_s"), [(0, 1), (50_000, 1), (200_000, 4), (2_000_000, 8)])
def test_a_long_live_page_is_read_less_often(characters, pause_s):
    assert live_pause_s("x" * characters) == pause_s
