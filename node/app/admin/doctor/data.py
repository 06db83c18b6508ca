"""Findings about data sets: lost ones, and those whose key has left without a fitting grant."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.base.messages import Message


def missing_data(snapshot: Snapshot) -> Iterator[Finding]:
    """Registered data sets that the vault lacks."""
    for lost in () if snapshot.ledger is None else snapshot.ledger.lost_data:
        yield Finding("data", Severity.PROBLEM, lost.message, lost.advice)


def released_data(snapshot: Snapshot) -> Iterator[Finding]:
    """Data sets and keys that left their owner under a grant other than `download` or `train`."""
    for exposure in () if snapshot.ledger is None else snapshot.ledger.exposures:
        data = f"{exposure.data} (version {', '.join(map(str, exposure.versions))})"
        grant = f"the {exposure.operation} grant {exposure.grant[:8]}, which does not allow that"
        if exposure.recipient == snapshot.org:
            if exposure.fetches:
                advice = Message.of(
                    "notify its owner, and delete it if you still have it: {lepton data remove} {data}",
                    data=exposure.data,
                )
                yield Finding("data", Severity.NOTE, f"this member fetched {data} under {grant}", advice)
        elif exposure.fetches:
            advice = Message.of(
                "assume that {recipient} has the rows, and ask it to delete them; for the dates: {lepton audit} "
                "--data {data}",
                recipient=exposure.recipient,
                data=exposure.data,
            )
            yield Finding("data", Severity.WARNING, f"{exposure.recipient} fetched {data} under {grant}", advice)
        else:
            message = f"the key of {data} was released to {exposure.recipient} under {grant}; no fetch is recorded"
            advice = f"{exposure.recipient} could read a replica of these versions, so don't let it keep one"
            yield Finding("data", Severity.NOTE, message, advice)
