"""Reads the audit trail, checks its hash chain, and adds what only the ledger knows. Works without the daemon.

The files are read twice, so that entries can be streamed: once for the chain, the outcomes and the approvers, and once
for the entries themselves.
"""

import heapq
import json
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

from node.app.admin.audit_history import history
from node.app.folder.audit_facts import Facts, resumption_id
from node.app.folder.audit_trail import FIRST_LINK, AuditTrail, day_of, link
from node.app.folder.settings import Folder
from node.base.types import Digest, OrgId
from node.common.timestamps import iso
from node.edge.storage import SqliteReader

LINE_BYTES_MAX: Final = 4 << 20
WARNINGS_MAX: Final = 20
TIME_MS_MAX: Final = 1 << 47
UNKNOWN_PERSON: Final = "(not recorded)"
BY_RULES: Final = "access-granted-by-rules"
_APPROVALS: Final = {
    "study-approved": "study",
    "job-approved": "job",
    "query-approved": "query",
    "access-granted": "grant",
    BY_RULES: "grant",
}
"""For each event that permits uses, the field with the id that they name as their `basis`."""
_PROPOSALS: Final = ("query-asked", "job-proposed", "task-proposed")
_INDEXED: Final = (b'"lost": ', b'"restored"', b'"approved-second"', b'"study-resumed"')
_REF: Final = re.compile(rb'"ref": "([0-9a-f]+)"')


@dataclass(slots=True)
class Record:
    """A line of the trail, or its counterpart from the ledger."""

    time_ms: int
    event: str
    fields: dict[str, Any]
    person: str = ""
    via: str = ""
    source: str = "trail"
    outcome: str = ""
    approved_by: list[str] = field(default_factory=list)


class Report:
    """One pass over a member's trail, and the ledger if there is one. Blocks, and raises `OSError`."""

    def __init__(self, folder: Folder, org: OrgId, ledger: SqliteReader | None) -> None:
        self.damage: list[str] = []
        """Evidence that entries were changed or removed."""
        self.notes: list[str] = []
        """Periods that the trail does not cover."""
        self.head = FIRST_LINK
        """The digest of the last line."""
        self._ledger = ledger
        self._lengths: dict[Path, int] = {}
        """The lines that were checked in each file. Later ones are not reported."""
        self._outcomes: dict[str, str] = {}
        self._attempts: dict[str, Record] = {}
        """The transactions whose outcome is still to come."""
        self._approvers = defaultdict[str, dict[str, None]](dict)
        self._first_approvers: dict[tuple[str, str], str] = {}
        self._proposers: dict[str, tuple[str, str]] = {}
        self._unrecorded = defaultdict[str, list[Record]](list)
        for time_ms, (event, fields) in (
            () if ledger is None else history(Facts(org, folder, ledger, is_past=True), ledger)
        ):
            plain = json.loads(json.dumps(fields, default=bytes.hex))
            self._unrecorded[fields["ref"]].append(Record(time_ms, event, plain, source="ledger"))
        for path in AuditTrail(folder).files():
            self._check(path)
        for record in (*self._attempts.values(), *self._from_ledger()):
            self._note_decision(record, "")

    def records(self, since_ms: int = 0) -> Iterator[Record]:
        """The records in the order of their times, at least those since `since_ms`."""
        for record in heapq.merge(self._from_trail(since_ms), self._from_ledger(), key=lambda one: one.time_ms):
            fields = record.fields
            if "attempt" in fields:
                record.outcome = self._outcomes.get(str(fields["attempt"]), "unknown")
            if isinstance(bases := fields.get("basis"), list):
                record.approved_by = [name for id_ in bases for name in self._approvers.get(str(id_), ())]
                subject = fields.get("query") or fields.get("job") or fields.get("task")
                record.person, record.via = self._proposers.get(str(subject), ("", ""))
            yield record

    def _from_ledger(self) -> list[Record]:
        return sorted((one for same in self._unrecorded.values() for one in same), key=lambda one: one.time_ms)

    def _from_trail(self, since_ms: int) -> Iterator[Record]:
        for path, length in self._lengths.items():
            # No entry is later than the day of its file.
            if path.stem >= day_of(since_ms):
                for _, line in zip(range(length), _lines(path), strict=False):
                    if (record := _parse(line)) is not None and record.event != "outcome":
                        yield record

    def _check(self, path: Path) -> None:
        for number, line in enumerate(_lines(path), start=1):
            self._lengths[path] = number
            if not line.endswith(f'"previous": "{self.head}"}}\n'.encode()):
                if self.head == FIRST_LINK and _parse(line) is not None:
                    self.notes.append(f"The entries before {path.name} have been removed or archived.")
                elif len(self.damage) < WARNINGS_MAX:
                    self.damage.append(f"An entry was changed, added or removed at or just before {path}:{number}.")
            self.head = link(line)
            # Most lines are uses, which needn't be parsed yet.
            is_call = b'"attempt": ' in line
            is_indexed = is_call or any(map(line.__contains__, _INDEXED))
            if is_indexed and (record := _parse(line)) is not None:
                self._index(record)
            if not is_call and (ref := _REF.search(line)):
                self._note_recorded(ref[1].decode())

    def _index(self, record: Record) -> None:
        fields, attempt = record.fields, str(record.fields.get("attempt", ""))
        if record.event == "restored":
            self.notes.append(
                f"This member was restored from a backup, or lost its vote log, before {iso(record.time_ms)}. Entries "
                "that were made after the backup may be missing."
            )
        if "lost" in fields:
            self.notes.append(f"Entries that could not be written before {iso(record.time_ms)}: {fields['lost']}.")
        del self.notes[1:-WARNINGS_MAX]
        # The second approval of a job or study names it. That of a grant just precedes its transaction.
        decision = record.person, str(fields.get("query") or fields.get("job") or fields.get("study"))
        if record.event == "approved-second":
            self._first_approvers[decision] = str(fields.get("first"))
        elif record.event == "study-resumed":
            names = filter(None, (self._first_approvers.pop(decision, ""), record.person))
            self._approvers[resumption_id(fields.get("study"), fields.get("version"))] |= dict.fromkeys(names)
        elif record.event != "outcome" and attempt:
            self._attempts[attempt] = record
            record.approved_by = list(filter(None, [self._first_approvers.pop(decision, "")]))
        elif (call := self._attempts.pop(attempt, None)) is not None:
            transaction = str(fields.get("transaction", ""))
            result = self._outcomes[attempt] = self._final(transaction, str(fields.get("result")))
            if not result.startswith("rejected"):
                self._note_decision(call, transaction)

    def _final(self, transaction: str, result: str) -> str:
        """The ledger may have answered after the caller stopped waiting."""
        if result == "sent" and self._ledger is not None and re.fullmatch("[0-9a-f]{64}", transaction):
            if (stored := self._ledger.transaction(Digest(bytes.fromhex(transaction)))) is None:
                return "sent, but in none of the stored blocks"
            return "accepted" if stored.receipt.accepted else f"rejected: {stored.receipt.reason}"
        return result

    def _note_decision(self, record: Record, transaction: str) -> None:
        """Remember who approved or proposed something."""
        if record.source == "trail" and (known := self._note_recorded(str(record.fields.get("ref")))):
            transaction = transaction or known.fields.get("transaction", "")
        if record.event in _APPROVALS:
            # An authorization has the id of its transaction.
            id_ = record.fields.get(_APPROVALS[record.event]) or transaction or record.fields.get("transaction")
            name = "(access rules)" if record.event == BY_RULES else record.person or UNKNOWN_PERSON
            self._approvers[str(id_)] |= dict.fromkeys([*record.approved_by, name])
        if record.event in _PROPOSALS and transaction:
            self._proposers[transaction] = record.person, record.via

    def _note_recorded(self, ref: str) -> Record | None:
        """Drop the ledger's counterpart of an entry. Of equal calls, the older ones may precede the trail."""
        return self._unrecorded[ref].pop() if self._unrecorded.get(ref) else None


def _lines(path: Path) -> Iterator[bytes]:
    """A last line without an end is still being written, or was never confirmed."""
    with path.open("rb") as file:
        for line in iter(partial(file.readline, LINE_BYTES_MAX), b""):
            if line.endswith(b"\n") or len(line) == LINE_BYTES_MAX:
                yield line


def _parse(line: bytes) -> Record | None:
    """None if the line is damaged, which the hash chain shows."""
    try:
        entry = json.loads(line)
        fields = {**entry["fields"], **{name: entry[name] for name in ("lost", "sudo_user") if name in entry}}
        time_ms = int(fields.pop("at_ms", entry["time_ms"]))
        record = Record(time_ms, str(entry["event"]), fields, str(entry.get("person", "")), str(entry.get("via", "")))
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
        return None
    return record if 0 <= time_ms < TIME_MS_MAX else None
