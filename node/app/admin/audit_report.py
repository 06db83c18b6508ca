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
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

from node.app.admin.audit_evidence import LEDGER_ONLY, NOTHING_SENT, Evidence
from node.app.admin.audit_history import history
from node.app.consent.entries.linkage_repeats import BY_REPEATING
from node.app.consent.lifecycle.audit_facts import BY_FOLLOWING, FETCH_REQUESTED, FETCHED, Facts, resumption_id
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import FIRST_LINK, AuditTrail, day_of, link
from node.app.folder.settings import Folder
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Kind, Name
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
    "linkage-approved": "linkage",
    "access-granted": "grant",
    "permit-confirmed": "permit",
    BY_RULES: "grant",
}
"""For each event that permits uses, the field with the id that they name as their `basis`."""
_PROPOSALS: Final = {
    "query-asked": "query",
    "study-proposed": "study",
    "job-proposed": "job",
    "task-proposed": "task",
    "linkage-proposed": "linkage",
    "access-requested": "grant",
    "agreement-drafted": "agreement",
}
"""For each event that creates something, the field for its id, which is that of the transaction."""
_WITH_FILES: Final = {"task-proposed": Kind.TASK, "job-proposed": Kind.PROPOSAL}
"""The proposals that can have files, and the kind of permit under which those leave."""
_LOCAL_APPROVALS: Final = ("study-resumed", "task-results-released")
_ANNOTATIONS: Final = ("outcome", "continuing")
"""These lines are reported as part of a transaction's entry."""
_INDEXED: Final = (
    b'"lost": ',
    b'"method": "sso"',
    *(
        f'"{event}"'.encode()
        for event in ("restored", "approved-second", "continuing", BY_FOLLOWING, BY_REPEATING, *_LOCAL_APPROVALS)
    ),
)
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
    approver_labels: dict[str, str] = field(default_factory=dict)
    """The readable name of each approver who has one at the identity provider."""

    @property
    def subject(self) -> str:
        """The id of the query, job, study, task or linkage; empty if there is none."""
        return str(next(filter(None, map(self.fields.get, ("query", "job", "study", "task", "linkage"))), ""))

    @property
    def data(self) -> list[str]:
        """The data sets and files that it concerns."""
        data = self.fields.get("data") or []
        return [str(name) for name in (data if isinstance(data, list) else [data])]

    @property
    def is_ledger_only(self) -> bool:
        """Whether the ledger claims a use or a grant that this member's own records do not confirm."""
        return self.outcome.startswith(LEDGER_ONLY)

    @property
    def key(self) -> str:
        """Identifies a decision in both passes."""
        return str(self.fields.get("attempt") or (self.time_ms, self.event, self.person))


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
        self._signers: dict[str, list[str]] = {}
        """The approvers of each decision, by `Record.key`."""
        self._created = defaultdict[str, dict[str, str]](dict)
        """The fields that a proposal's annotations add, by `Record.key`."""
        self._continued: dict[str, str] = {}
        """The job that a job continues, by the `ref` of its proposal and then by its id."""
        self._data = defaultdict[str, set[str]](set)
        """The data with which each subject was approved."""
        self._labels = defaultdict[str, list[tuple[int, str]]](list)
        """The readable names with which each `sso:` person signed in, and since when."""
        self._unrecorded = defaultdict[str, list[Record]](list)
        self._facts = ledger and Facts(org, folder, ledger, is_past=True)
        for time_ms, (event, fields) in history(self._facts, ledger) if self._facts and ledger else ():
            record = Record(time_ms, event, json.loads(json.dumps(fields, default=bytes.hex)), source="ledger")
            self._unrecorded[fields["ref"]].append(record)
            self._data[record.subject].update(record.data)
        for path in AuditTrail(folder).files():
            self._check(path)
        try:
            self._journal = journal_of(folder).read()
        except OSError as error:
            self._journal = Journal()
            self.notes.append(Message.of("The journal cannot confirm that any data left: {error}", error=error))
        self._evidence = Evidence(self._journal)
        for record in (*self._attempts.values(), *self._from_ledger()):
            self._note_decision(record, "")

    def records(self, since_ms: int = 0) -> Iterator[Record]:
        """The records in the order of their times, at least those since `since_ms`."""
        numbers = cache(self._facts.version_numbers) if self._facts else None
        for record in heapq.merge(self._from_trail(since_ms), self._from_ledger(), key=lambda one: one.time_ms):
            fields = record.fields
            if "attempt" in fields:
                record.outcome = self._outcomes.get(str(fields["attempt"]), "unknown")
            # The ledger numbers a version only when it accepts the registration.
            if record.event == "data-registered" and numbers and not record.outcome.startswith("rejected"):
                fields["version"] = numbers(str(fields.get("data"))).get(str(fields.get("fingerprint")))
            if record.event in _PROPOSALS:
                fields |= self._created.get(record.key, {})
                record.outcome = "submitted" if record.outcome == "accepted" else record.outcome
            if record.event == "approved-second":
                record.approved_by = [str(fields.get("first")), record.person]
            elif isinstance(bases := fields.get("basis"), list):
                record.approved_by = [name for id_ in bases for name in self._approvers.get(str(id_), ())]
                record.person, record.via = self._proposers.get(record.subject, ("", ""))
            else:
                record.approved_by = self._signers.get(record.key, [])
            if not record.data and "basis" not in fields:
                ids = (record.subject, str(fields.get("amends", "")), str(fields.get("continues", "")))
                if names := sorted({name for id_ in ids for name in self._data_of(id_)}):
                    fields["data"] = names
            self._add_copies(record)
            self._add_labels(record)
            self._confirm(record)
            yield record

    def _add_copies(self, record: Record) -> None:
        """Only the journal says that a proposal's files are copies of data sets, and who may get them."""
        if record.event not in _WITH_FILES:
            return
        name = Name.of(_WITH_FILES[record.event], record.subject)
        permit = self._journal.last(name)
        if permit is None or not (copies := self._journal.lineage.copies(name.id)):
            return
        copied = sorted({copy.data for copy in copies})
        record.fields["data"] = list(dict.fromkeys((*record.data, *copied)))
        record.fields["files_are_copies_of"] = copied
        record.fields["files_for"] = list(permit.orgs)

    def _confirm(self, record: Record) -> None:
        """Only the journal can say that data left, or that this member honoured a rule's grant."""
        evidence = self._evidence
        if record.event in (FETCH_REQUESTED, FETCHED):
            record.outcome = evidence.why_not_fetched(record.fields, record.time_ms, is_legacy=record.event == FETCHED)
            record.event = FETCH_REQUESTED if record.outcome else FETCHED
        elif self._is_unhonoured(record):
            record.outcome = f"{LEDGER_ONLY}: the journal has no permit for it"
        elif record.source == "ledger" and "basis" in record.fields and not evidence.has_sent(record.subject):
            record.outcome = f"{LEDGER_ONLY}: {NOTHING_SENT}"
        elif record.event == "query-answered" and not evidence.has_sent(record.subject):
            record.outcome = f"the rows were read, but {NOTHING_SENT}"

    def _is_unhonoured(self, record: Record) -> bool:
        return record.event == BY_RULES and not self._evidence.has_permitted(str(record.fields.get("grant")))

    def _add_labels(self, record: Record) -> None:
        """A provider may identify people by hashes. A later change of name does not rename earlier entries."""

        def label_of(person: str) -> str:
            earlier = [label for since_ms, label in self._labels.get(person, ()) if since_ms <= record.time_ms]
            return earlier[-1] if earlier else ""

        if label := label_of(record.person):
            record.fields["person_label"] = label
        record.approver_labels = {name: label_of(name) for name in record.approved_by if label_of(name)}
        if record.approver_labels:
            record.fields["approver_labels"] = list(record.approver_labels.values())

    def _note_label(self, record: Record) -> None:
        labels, label = self._labels[record.person], str(record.fields.get("label", ""))
        if not labels or labels[-1][1] != label:
            labels.append((record.time_ms, label))

    def _data_of(self, id_: str) -> Iterator[str]:
        """A subject's data, or else its study's. A model also depends on the data of the jobs that it continues."""
        seen = {""}
        while id_ not in seen:
            seen.add(id_)
            yield from (own := self._data.get(id_, ()))
            id_ = self._continued.get(id_) or (self._facts.parent(id_) if self._facts and not own else "")

    def _from_ledger(self) -> list[Record]:
        return sorted((one for same in self._unrecorded.values() for one in same), key=lambda one: one.time_ms)

    def _from_trail(self, since_ms: int) -> Iterator[Record]:
        for path, length in self._lengths.items():
            # No entry is later than the day of its file.
            if path.stem >= day_of(since_ms):
                for _, line in zip(range(length), _lines(path), strict=False):
                    if (record := _parse(line)) is not None and record.event not in _ANNOTATIONS:
                        yield record

    def _check(self, path: Path) -> None:
        for number, line in enumerate(_lines(path), start=1):
            self._lengths[path] = number
            if not line.endswith(f'"previous": "{self.head}"}}\n'.encode()):
                if self.head == FIRST_LINK and _parse(line) is not None:
                    self.notes.append(
                        Message.of("The entries before {file} have been removed or archived.", file=path.name)
                    )
                elif len(self.damage) < WARNINGS_MAX:
                    self.damage.append(
                        Message.of(
                            "An entry was changed, added or removed at or just before {path}:{line}.",
                            path=path,
                            line=number,
                        )
                    )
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
                Message.of(
                    "This member was restored from a backup, or lost its vote log, before {time}. Entries "
                    "that were made after the backup may be missing.",
                    time=iso(record.time_ms),
                )
            )
        if record.event == "signed-in" and record.person == fields.get("identity"):
            self._note_label(record)
        if "lost" in fields:
            self.notes.append(
                Message.of(
                    "Entries that could not be written before {time}: {count}.",
                    time=iso(record.time_ms),
                    count=fields["lost"],
                )
            )
        del self.notes[1:-WARNINGS_MAX]
        # The second approval of a job or study names it. That of a grant just precedes its transaction.
        decision = record.person, record.subject
        if record.event == "approved-second":
            self._first_approvers[decision] = str(fields.get("first"))
        elif record.event == "continuing":
            self._continued[str(fields.get("ref"))] = record.subject
        elif record.event in (BY_FOLLOWING, BY_REPEATING):
            how = "following" if record.event == BY_FOLLOWING else "a repeat"
            name = f"({how}, allowed by {fields.get('allowed_by', UNKNOWN_PERSON)})"
            self._signers[record.key] = [name]
            self._approvers[record.subject][name] = None
            self._data[record.subject].update(record.data)
        elif record.event in _LOCAL_APPROVALS:
            names = self._signers[record.key] = [
                *filter(None, (self._first_approvers.pop(decision, ""), record.person))
            ]
            self._approvers[resumption_id(record.subject, fields.get("version"))] |= dict.fromkeys(names)
        elif record.event != "outcome" and attempt:
            self._attempts[attempt] = record
            if previous := self._continued.pop(str(fields.get("ref")), ""):
                self._created[attempt]["continues"] = previous
            # Drafting an agreement also signs it.
            is_consent = record.event not in _PROPOSALS or record.event == "agreement-drafted"
            if is_consent and (first := self._first_approvers.pop(decision, "")):
                record.approved_by = [first]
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
        if record.person and (record.approved_by or record.event in _APPROVALS):
            self._signers[record.key] = [*record.approved_by, record.person]
        if record.event in _APPROVALS and not self._is_unhonoured(record):
            # An authorization has the id of its transaction.
            id_ = record.fields.get(_APPROVALS[record.event]) or transaction or record.fields.get("transaction")
            name = "(access rules)" if record.event == BY_RULES else record.person or UNKNOWN_PERSON
            self._approvers[str(id_)] |= dict.fromkeys([*record.approved_by, name])
        if (kind := _PROPOSALS.get(record.event)) and transaction:
            self._proposers[transaction] = record.person, record.via
            record.fields[kind] = self._created[record.key][kind] = transaction
            self._continued[transaction] = self._created[record.key].get("continues", "")
        self._data[record.subject].update(record.data)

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
    except ValueError, TypeError, KeyError, OverflowError, RecursionError:
        return None
    return record if 0 <= time_ms < TIME_MS_MAX else None
