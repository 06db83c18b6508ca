"""The recipient's statement that it has deleted fetched rows."""

from node.ledger.contracts.access import Cancel, Fetch, ReportDeletion, Revoke, deletion
from node.ledger.contracts.agreements import Operation
from tests.unit.ledger.contracts.test_access_release import ROOT, granted


def test_only_recipient_reports_deletion_once_after_grant_has_ended():
    bench, grant = granted(Operation.DOWNLOAD, 6)
    bench.call("bob", "fetch", Fetch(grant, 1))
    report = ReportDeletion(grant)
    assert bench.refused("bob", "report-deletion", report) == "not-ended"
    bench.call("ada", "revoke", Revoke(grant, ""))
    assert bench.refused("ada", "report-deletion", report) == "not-recipient"
    assert deletion(bench.view.ledger, grant) is None

    transaction, events = bench.call("bob", "report-deletion", report)

    statement = deletion(bench.view.ledger, grant)
    assert (statement.data, statement.recipient, statement.transaction) == ("ada/rows", "bob", transaction)
    assert [event.name for event in events] == ["deleted"]
    assert bench.refused("bob", "report-deletion", report) == "already-reported"


def test_deletion_needs_grant_with_fetch():
    bench, grant = granted(Operation.DOWNLOAD, 6)
    bench.call("bob", "cancel", Cancel(grant))

    assert bench.refused("bob", "report-deletion", ReportDeletion(grant)) == "not-fetched"
    assert bench.refused("bob", "report-deletion", ReportDeletion(ROOT)) == "unknown-basis"
