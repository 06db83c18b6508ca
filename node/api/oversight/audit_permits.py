"""The permits of this member's journal that were in force during an audit's period."""

from collections.abc import Iterator
from dataclasses import replace
from typing import TypedDict

from node.api.oversight.audit_entries import AuditEntry, Filter, entry_of
from node.api.oversight.permit_text import one_line
from node.app.admin.audit_report import TIME_MS_MAX, Record
from node.app.text.timestamps import iso
from node.core.permits import Journal, Kind, Name, Permit


class PermitInForce(TypedDict):
    """A permit that allowed a use of this member's data during some of the period."""

    id: str
    kind: str
    title: str
    data: list[str]
    recipients: list[str]
    since: str
    """ISO 8601, in UTC."""
    until: str
    """When it ended or will expire; empty if it has no end."""


def permits_in_force(journal: Journal, wanted: Filter) -> Iterator[PermitInForce]:
    """Those that match the filter. A permit that was stopped and given again appears once for each span."""
    until_ms = TIME_MS_MAX if wanted.until_ms is None else wanted.until_ms
    for last in journal.permits(stopped=True):
        copied = [copy.data for copy in journal.lineage.copies(last.name.id)]
        if not (last.data or copied) or last.name.kind is Kind.BUDGET:
            continue
        for given, start_ms, end_ms in _spans(journal, last.name):
            permit = replace(given, data=tuple(dict.fromkeys((*given.data, *copied))))
            if max(start_ms, wanted.since_ms) < min(end_ms, until_ms) and _matches(permit, wanted):
                yield PermitInForce(
                    id=permit.name.id,
                    kind=permit.name.kind.name.lower(),
                    title=one_line(permit.title),
                    data=list(permit.data),
                    recipients=list(permit.orgs),
                    since=iso(start_ms),
                    until="" if end_ms >= TIME_MS_MAX else iso(end_ms),
                )


def permit_entry(permit: PermitInForce) -> AuditEntry:
    """A permit as a row of the CSV export, with the time when it was given."""
    fields = {"data": permit["data"], "org": permit["recipients"], "until": permit["until"] or "no end"}
    entry = entry_of(Record(0, "permit-in-force", fields, source="journal"))
    return {**entry, "time": permit["since"], "subject": f"{permit['kind']} {permit['id'][:8]} ({permit['title']})"}


def _spans(journal: Journal, name: Name) -> Iterator[tuple[Permit, int, int]]:
    """Each time from a permit to its stop, with the last permit of that time."""
    permits: list[Permit] = []
    for entry in journal.history(name):
        if isinstance(entry, Permit):
            permits.append(entry)
        elif permits and entry.limit is None:
            yield permits[-1], permits[0].time_ms, min(entry.time_ms, _end_ms(journal, permits[-1]))
            permits = []
    if permits:
        yield permits[-1], permits[0].time_ms, _end_ms(journal, permits[-1])


def _end_ms(journal: Journal, permit: Permit) -> int:
    """When it expires, or a permit that it requires ends."""
    ends = [TIME_MS_MAX if permit.expires_ms is None else permit.expires_ms]
    for required in permit.requires:
        ends.append(max((end_ms for _, _, end_ms in _spans(journal, required)), default=0))
    return min(ends)


def _matches(permit: Permit, wanted: Filter) -> bool:
    """By the same rules as an entry of the trail."""
    for org in permit.orgs or ("",):
        fields = {"data": list(permit.data), "org": org}
        if wanted.matches(Record(wanted.since_ms, "", fields, permit.person)):
            return True
    return False
