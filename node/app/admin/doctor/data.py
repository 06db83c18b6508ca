"""Findings about data sets that earlier releases handed over under a grant that does not allow it."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot


def released_data(seen: Snapshot) -> Iterator[Finding]:
    """Data sets and keys that left their owner under a grant other than `download` or `train`."""
    for one in () if seen.ledger is None else seen.ledger.exposures:
        data = f"{one.data} (version {', '.join(map(str, one.versions))})"
        grant = f"the {one.operation} grant {one.grant[:8]}, which does not allow that"
        if one.recipient == seen.org:
            if one.fetches:
                advice = f"tell its owner, and delete it if you still have it: {seen.lepton} data remove {one.data}"
                yield Finding("data", Severity.NOTE, f"this member fetched {data} under {grant}", advice)
        elif one.fetches:
            advice = (
                f"assume that {one.recipient} has the rows, and ask it to delete them; "
                f"for the dates: {seen.lepton} audit --data {one.data}"
            )
            yield Finding("data", Severity.WARNING, f"{one.recipient} fetched {data} under {grant}", advice)
        else:
            says = f"the key of {data} was released to {one.recipient} under {grant}; no fetch is recorded"
            advice = f"{one.recipient} could read a replica of these versions, so don't let it keep one"
            yield Finding("data", Severity.NOTE, says, advice)
