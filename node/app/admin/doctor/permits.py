"""Findings about permits."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.base.messages import Message


def unconfirmed_permits(snapshot: Snapshot) -> Iterator[Finding]:
    """Other members may be waiting for them."""
    if snapshot.daemon is not None and snapshot.daemon.unconfirmed:
        message = f"permits that wait for confirmation: {snapshot.daemon.unconfirmed:,}"
        yield Finding("permits", Severity.WARNING, message, Message.of("review them: {lepton permit list}"))
