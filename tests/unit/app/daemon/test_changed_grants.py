"""Which grants an owner compares with the ledger again."""

import pytest

from node.app.consent.lifecycle.changed_grants import ChangedGrants
from node.app.consent.lifecycle.withdrawals import Stored, Withdrawal
from node.base.ports import Writes
from node.core.permits import Journal, Kind, Name, Permit, Stop
from node.ledger.contracts import access

FIRST, SECOND = bytes([1] * 32), bytes([2] * 32)


def permit(id_, kind=Kind.GRANT, expires_ms=None):
    return Permit(Name.of(kind, id_), "test", expires_ms=expires_ms)


def settled(journal):
    grants = ChangedGrants()
    assert grants.due(journal, [], 0) is None
    grants.settle([])
    return grants


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("training/job/1", set()),
        (f"access/{access.store.fetch_key(FIRST)}", set()),
        (f"access/{access.store.request_key(FIRST)}", {FIRST}),
        (f"access/{access.store.terms_key(FIRST)}", {FIRST}),
        (f"access/open/west/rows/north/{FIRST.hex()}", {FIRST}),
        (f"sharing/authorization/{FIRST.hex()}", {FIRST}),
        ("access/request/forged", set()),
        ("sharing/grant/west/rows/north", None),
        ("agreements/agreement/1", None),
        (None, None),
    ],
)
def test_block_makes_the_grants_due_that_it_touches(key, expected):
    journal = Journal([permit(FIRST), permit(SECOND)])
    grants = settled(journal)

    grants.on_block(None if key is None else Writes(((key.encode(), b""),), ()))

    assert grants.due(journal, [], 0) == expected


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (Stop(Name.of(Kind.GRANT, FIRST), "ended"), {FIRST}),
        (permit(SECOND), {SECOND}),
        (permit(SECOND, Kind.JOB), set()),
        (Stop(Name.of(Kind.AGREEMENT, SECOND), "ended"), None),
        (permit(SECOND, Kind.RULE), None),
    ],
)
def test_entry_makes_grants_due_until_they_are_settled(entry, expected):
    journal = Journal([permit(FIRST)])
    grants = settled(journal)

    journal.apply(entry)

    assert grants.due(journal, [], 0) == expected
    assert grants.due(journal, [], 0) == expected
    grants.settle([SECOND])
    assert grants.due(journal, [], 0) == {SECOND}


@pytest.mark.parametrize("kind", [Kind.GRANT, Kind.AGREEMENT])
def test_each_end_date_makes_the_grants_due_once(kind):
    journal = Journal([permit(FIRST, expires_ms=200)])
    grants = settled(journal)
    journal.apply(permit(SECOND, kind, expires_ms=100))
    grants.due(journal, [], 0)
    grants.settle([])
    due = []

    for time_ms in (99, 100, 199, 200, 201):
        due.append(grants.due(journal, [], time_ms))
        grants.settle([])

    assert due == [set(), None, set(), None, set()]


def test_restored_journal_or_pending_withdrawal_makes_all_grants_due():
    journal = Journal([permit(FIRST)])
    pending = Stored(Withdrawal.of((access.NAME, "revoke", access.Revoke(FIRST, ""))), 0)

    assert settled(journal).due(Journal([permit(FIRST)]), [], 0) is None
    assert settled(journal).due(journal, [pending], 0) is None
