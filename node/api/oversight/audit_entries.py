"""The entries of the audit trail in plain words, their filters, and their CSV form."""

import csv
import io
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache, reduce
from itertools import islice
from pathlib import PurePosixPath
from typing import Any, Final, TypedDict

from node.api.oversight.permit_titles import described_title
from node.app.admin.audit_report import Record
from node.app.consent.datasets.data_import import without_fingerprint
from node.app.consent.datasets.whereabouts import copied_to
from node.app.consent.lifecycle.audit_facts import FETCH_REQUESTED, FETCHED
from node.app.folder.data_links import IMPORT_FOLDER
from node.app.folder.settings import Folder
from node.app.text.query_text import query_text
from node.app.text.timestamps import iso
from node.app.text.words import word, words
from node.base.messages import Message, plain
from node.base.table_formats import table_stem
from node.base.text import is_text
from node.base.types import OrgId
from node.core.permits.lineage import Lineage

USES: Final = {
    "query-answered": "queries",
    "used-for-training": "jobs",
    "used-for-evaluation": "jobs",
    "used-by-task": "tasks",
    FETCHED: "fetches",
    FETCH_REQUESTED: "ledger_only",
    "linkage-attempted": "linkages",
}
"""The events in which a member uses data or tries to, and what they count as."""
_WORDING: Final = {
    "restored": "Started after a restore",
    "sign-in-failed": "Sign-in failed",
    "more-sign-ins-failed": "More sign-ins failed",
    "denied": "Request denied",
    "more-denied": "More requests denied",
    "approved-first": "First of two approvals",
    "approved-second": "Second of two approvals",
    "linkage-attempted": "Ids compared in a linkage",
    "purged": "Files purged",
    "query-asked": "Query asked (not yet a use of data)",
}
"""Any other event reads as its name."""
_DOWNLOADS: Final = {
    "stats.download": "Result file downloaded",
    "models.download": "Model file downloaded",
    "model_cards.create": "Model card downloaded",
}
_SUBJECTS: Final = ("query", "study", "job", "task", "grant", "agreement", "linkage")
_HIDDEN: Final = frozenset(
    ("ref", "attempt", "basis", "data", "version", "org", "name", "transaction", "format", *_SUBJECTS)
)
"""The fields that an entry's details do not repeat."""
_LABELS: Final = {
    "sudo_user": "sudo user (unverified)",
    "person_label": "name at the provider",
    "approver_labels": "approvers' names at the provider",
    "sha256": "SHA-256",
    "first": "first approver",
    "ids_max": "quota of ids",
    "peer_ids": "the other member's ids",
    "lost": "earlier entries lost",
    "amends": "amends study",
    "continues": "starts from the model of job",
}
_NOUN: Final = re.compile(r"[a-z][a-z ]*?(?= [0-9a-f]{8}\b|: )")
_CSV_COLUMNS: Final = {
    "time": "Time (UTC)",
    "what": "Event",
    "data": "Data",
    "version": "Version",
    "person": "Person",
    "via": "Via",
    "org": "Organisation",
    "approved_by": "Approved by",
    "subject": "Subject",
    "outcome": "Outcome",
    "details": "Details",
    "source": "Source",
}
_CSV_BATCH_ROWS: Final = 4096


class AuditEntry(TypedDict):
    """Something that was done at this member. A text is empty if it is unknown or does not apply."""

    time: str
    """ISO 8601, in UTC."""
    event: str
    """Such as `query-answered`."""
    what: str
    """The event in words."""
    data: list[str]
    """Data sets as `owner/name`, and files by their path in the member's folder."""
    version: str
    person: str
    """Who did it or asked for it. People at other members are unknown."""
    via: str
    """`command`, `dashboard` or `api`."""
    org: str
    """The organisation that asked, or that received the data or the grant."""
    approved_by: list[str]
    subject: str
    """The study, query, job, task, grant, agreement or linkage."""
    outcome: str
    """Of a transaction. `submitted` means that the ledger has a proposal or query, not that it was approved or run.

    It begins with `only on the ledger` for a use or a grant that this member's journal does not confirm.
    """
    details: str
    source: str
    """`trail`, or `ledger` if the trail lacks it."""
    fields: dict[str, Any]
    """Everything that was recorded, with full ids."""


@dataclass(frozen=True, slots=True)
class Filter:
    """Which records to report at the member `own`. An empty text matches all."""

    own: str
    data: str
    org: str
    person: str
    since_ms: int
    until_ms: int | None
    by_label: bool = False
    """Whether `person` is a name at the identity provider, which people may choose themselves."""
    descendants: tuple[str, ...] = ()
    """The data sets that have rows of `data`, as `owner/name`."""

    def matches(self, record: Record) -> bool:
        """A person matches what they did, asked for or approved, and changes to their account."""
        if record.time_ms < self.since_ms or (self.until_ms is not None and record.time_ms >= self.until_ms):
            return False
        if self.person and not self.names_person(record):
            return False
        if self.org not in ("", self.own) and not self.names_org(record):
            return False
        return not self.data or self.names_data(record)

    def with_descendants(self, folder: Folder, lineage: Lineage) -> Filter:
        """The filter that also matches the data sets that are derived or copied from `data`."""
        sources = {each.data for derived in lineage.derived() for each in lineage.ancestors(derived)}
        named = [source for source in sources if _is_named(source, self.data, self.own)]
        derived = lineage.descendants(named)
        name = self.data if "/" in self.data else f"{self.own}/{self.data}"
        copies = copied_to(folder, OrgId(self.own), lineage, [name, *derived])
        return replace(self, descendants=(*derived, *sorted(copies)))

    def names_person(self, record: Record) -> bool:
        """Whether the record involves `person`."""
        fields = record.fields
        if self.by_label:
            names = (fields.get("person_label", ""), *fields.get("approver_labels", ()))
        else:
            names = (record.person, *record.approved_by, fields.get("user", ""))
        return self.person.casefold() in {str(name).removesuffix(" (on the server)").casefold() for name in names}

    def names_org(self, record: Record) -> bool:
        """Whether `org` has asked for it, received it, or owns its data."""
        return self.org in (record.fields.get("org"), *(name.partition("/")[0] for name in record.data))

    def names_data(self, record: Record) -> bool:
        """Whether the record is about `data` or a descendant. `data` may be the name of an imported file."""
        return any(name in self.descendants or _is_named(name, self.data, self.own) for name in record.data)


def use_of(record: Record) -> str | None:
    """What a record counts as in a summary; None if it is no use of data."""
    if record.event in USES and record.is_ledger_only:
        return "ledger_only"
    return USES.get(record.event)


def entry_of(record: Record) -> AuditEntry:
    """The record in words."""
    fields = record.fields
    if "question" in fields:
        fields = {**fields, "question": _question(str(fields["question"]))}
    wording = _DOWNLOADS.get(str(fields.get("action"))) if record.event == "downloaded" else _WORDING.get(record.event)
    if record.event == "study-proposed" and fields.get("amends"):
        wording = "Amendment proposed"
    details = (f"{label}: {text}" for label, text in detail_rows(fields))
    return {
        "time": iso(record.time_ms),
        "event": record.event,
        "what": wording or record.event.replace("-", " ").capitalize(),
        "data": record.data,
        "version": _text(fields.get("version") or ""),
        "person": record.person,
        "via": record.via,
        "org": _text(fields.get("org") or ""),
        "approved_by": list(dict.fromkeys(record.approved_by)),
        "subject": plain(subject_text(fields)),
        "outcome": record.outcome,
        "details": "; ".join(details),
        "source": record.source,
        "fields": {name: value for name, value in fields.items() if name not in ("ref", "attempt")},
    }


def subject_text(fields: Mapping[str, Any]) -> str:
    """What an entry with these fields is about, such as `query 2610c737 in study 710872dc (Heart)`."""
    if "motion" in fields:
        return _motion_text(str(fields["motion"]), fields.get("org"))
    ids = [Message(word(kind), f" {str(fields[kind])[:8]}") for kind in _SUBJECTS if fields.get(kind)]
    # An entry about a permit has its title as the name.
    name = described_title(str(fields.get("name", "")), str(fields.get("kind")))
    subject = name
    if ids:
        subject = reduce(_within, ids[1:], str(ids[0]))
        if "name" in fields:
            subject = Message(subject, " (", name, ")")
    if "format" in fields:
        return Message.of("{subject}, as {format}", subject=subject, format=str(fields["format"]).upper())
    return subject


def detail_rows(fields: Mapping[str, Any]) -> list[tuple[str, str]]:
    """The labels and texts of the fields that an entry shows only among its details."""
    return [
        (_LABELS.get(name, name.replace("_", " ")), _detail(name, value, fields))
        for name, value in fields.items()
        if name not in _HIDDEN and value not in (None, "", [])
    ]


def as_csv(entries: Iterable[AuditEntry]) -> Iterator[bytes]:
    """The parts of a CSV file in UTF-8 with a byte order mark, in which a spreadsheet finds no formulas."""
    # Imported lazily: slow to load.
    import pyarrow as pa

    from node.tables.formulas import escape_formulas

    rows = ([_visible(_text(dict(entry)[key])) for key in _CSV_COLUMNS] for entry in entries)
    yield (",".join(_CSV_COLUMNS.values()) + "\r\n").encode("utf-8-sig")
    while batch := list(islice(rows, _CSV_BATCH_ROWS)):
        columns = (escape_formulas(pa.array(cells, pa.string()))[0].to_pylist() for cells in zip(*batch, strict=True))
        csv.writer(text := io.StringIO()).writerows(zip(*columns, strict=True))
        yield text.getvalue().encode()


def _motion_text(motion: str, org: str | None) -> str:
    """The trail has either a motion's kind and member, or its id."""
    if re.fullmatch("[0-9a-f]{64}", motion):
        return motion[:8]
    return Message(word(motion), f" {org}") if org else word(motion)


def _detail(name: str, value: object, fields: Mapping[str, Any]) -> str:
    """Lepton's fixed words are marked, so that a page can translate them."""
    text = _text(value)
    if name in ("kind", "note", "operation", "roles", "motion"):
        return words(text.split(", "))
    if name == "purpose" and "linkage" in fields:
        return word(text)
    if name in ("what", "stopped", "filters"):
        items = value if isinstance(value, list) else [value]
        return Message(", ").join(_with_noun(str(item)) for item in items)
    return text


def _with_noun(text: str) -> str:
    """Mark the first word of a title such as `study 5be1c0de (Heart)`, or of a filter such as `data: patients`."""
    if match := _NOUN.match(text):
        return Message(word(match[0]), text[match.end() :])
    return text


@lru_cache(maxsize=1024)
def _is_named(name: str, text: str, own: str) -> bool:
    wanted, original = PurePosixPath(text), without_fingerprint(name)
    if name in (str(wanted), f"{own}/{text}"):
        return True
    if name.startswith(f"{own}/") and not name.startswith(f"{IMPORT_FOLDER}/"):
        # The vault names an imported file after its stem.
        stem = re.sub("[^a-z0-9]+", "-", table_stem(wanted.name).lower()).strip("-")[:40] or "rows"
        return name != original == f"{own}/{stem}"
    is_path = bool(wanted.suffix) or name.startswith(f"{IMPORT_FOLDER}/")
    return is_path and wanted.name == PurePosixPath(original).name


@lru_cache(maxsize=1024)
def _question(text: str) -> str:
    """A very long query was cut, and stays as it is."""
    try:
        return query_text(json.loads(text))
    except ValueError:
        return text


def _within(part: str, whole: str) -> str:
    return Message.of("{part} in {whole}", part=part, whole=whole)


def _text(value: object) -> str:
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)


def _visible(text: str) -> str:
    if text.isascii() and text.isprintable():
        return text
    return "".join(char if is_text(char, 1) else "\N{REPLACEMENT CHARACTER}" for char in text)
