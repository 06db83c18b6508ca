"""Findings that a daemon cannot resolve without its operator. See docs/unattended.md."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.core.consensus.dates import GAP_DAYS_MAX, needs_confirmation


def failed_renewal(snapshot: Snapshot) -> Iterator[Finding]:
    """The daemon has tried to renew its certificate."""
    if snapshot.daemon is None or snapshot.daemon.renewal_failure is None:
        return
    message = Message.of(
        "the TLS certificate is due for renewal, which the daemon cannot do: {failure}",
        failure=snapshot.daemon.renewal_failure,
    )
    yield Finding("keys", Severity.WARNING, message, Message.of("renew it: {lepton keys rotate} tls"))


def twin(snapshot: Snapshot) -> Iterator[Finding]:
    """The daemon has seen a new vote with its key that it didn't sign."""
    if not snapshot.has_twin:
        return
    message = Message.of("another daemon has voted with this member's key, so this one neither votes nor uses data")
    advice = Message.of(
        "stop one of the two for good. If this one stays, run: {lepton recover} --twin-stopped. If you know of no "
        "other, the key was stolen: see docs/members.md#a-key-was-stolen"
    )
    yield Finding("keys", Severity.PROBLEM, message, advice)


def unconfirmed_date(snapshot: Snapshot) -> Iterator[Finding]:
    """The clock is so far after the last block that this member signs no next one."""
    ledger = snapshot.ledger
    is_voting = snapshot.daemon is not None and snapshot.daemon.silent_because is None
    if ledger is None or not ledger.votes or is_voting:
        return
    if not needs_confirmation(snapshot.now_ms, parent_ms=ledger.head_time_ms, confirmed_ms=snapshot.confirmed_ms):
        return
    message = Message.of(
        "this machine's clock is more than {days} days after the last block ({time}), so this member signs no block",
        days=GAP_DAYS_MAX,
        time=iso(ledger.head_time_ms),
    )
    advice = Message.of("correct the clock. If it is right, confirm today's date: {lepton recover} --date YYYY-MM-DD")
    yield Finding("clocks", Severity.PROBLEM, message, advice)
