"""The audit trail: who did what at this member, and each use of its data."""

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, NotRequired, TypedDict

from node.api.arguments import parse_org, parse_period
from node.api.errors import InvalidArgument
from node.api.oversight.answered_queries import answered_queries
from node.api.oversight.audit_entries import AuditEntry, Filter, as_csv, entry_of, use_of
from node.api.oversight.audit_permits import PermitInForce, permit_entry, permits_in_force
from node.api.session import Session, run_in_thread
from node.app.admin.audit_report import TIME_MS_MAX, Record, Report
from node.app.consent.datasets.permit_status import permit_status
from node.app.consent.datasets.status import Statuses
from node.app.consent.lifecycle.audit_facts import Facts
from node.app.consent.lifecycle.overview import is_stopped_job, withdrawal_stop
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.users import OWNER, SSO_PREFIX, Users
from node.app.text.study_text import study_state
from node.app.text.timestamps import now_ms
from node.base.atomic_files import atomic_write
from node.base.messages import Message
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Name
from node.edge.rpc import LISTED_MAX
from node.edge.storage import SqliteReader
from node.ledger.contracts import membership, sharing, studies, training
from node.ledger.contracts.contract import view

UNKNOWN_DATA: Final = Message.of("(the record of its approval is missing)")
ENTRIES_MAX: Final = 10_000
"""In one `AuditReport`. A CSV export has no limit."""


class DataSummary(TypedDict):
    """How often one organisation used a data set or file."""

    data: str
    org: str
    queries: int
    jobs: int
    tasks: int
    fetches: int
    """Those that this member's journal confirms."""
    ledger_only: int | None
    """Uses that only the ledger claims, which the other counts omit."""
    linkages: NotRequired[int]
    """Each counts once, however many attempts it took."""
    approved_by: list[str]
    approver_labels: dict[str, str]
    """The name at the identity provider of each approver who used single sign-on, as of the latest use."""


class AuditReport(TypedDict):
    """The part of the trail that matches the filters."""

    summary: list[DataSummary]
    """Of all matching entries."""
    permits: NotRequired[list[PermitInForce]]
    """The matching permits that were in force during the period, even if they are older. Absent without a period."""
    entries: list[AuditEntry]
    """The latest matching entries, oldest first."""
    total: int
    """How many entries match."""
    damage: list[str]
    """Where the hash chain is broken; empty if it is intact."""
    notes: list[str]
    """Periods that the trail may not cover."""
    head: str
    """The SHA-256 of the trail's last line."""


class ApprovedUse(TypedDict):
    """A study or job that this member approved with some data."""

    data: str
    kind: str
    """`study` or `job`."""
    id: str
    name: str
    org: str
    """The proposer."""
    state: str
    queries: int | None
    """How many of a study's queries have read the data, as in the audit trail. None for a job."""


class Audit:
    """This member's audit trail. It is read from disk, so the daemon needn't be running. See docs/audit.md.

    Example::

        report = await member.audit.trail(data="patients", since="2027-01-01")
        await member.audit.export("patients.csv", data="patients")
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._folder = Folder(session.folder)

    async def trail(
        self, *, data: str = "", person: str = "", org: str = "", since: str = "", until: str = "", last: int = 200
    ) -> AuditReport:
        """Return what was done, by whom, when, and who approved it.

        Args:
            data: A data set with its derivatives and copies, or the name of a file that was approved or uploaded.
            person: Only what this person did, asked for or approved.
            org: Only what concerns this organisation.
            since: The start, as an ISO 8601 date or time, in UTC by default.
            until: The end, which is excluded, in the same format. If both are the same date, the period is that day.
            last: How many of the latest entries to return.

        Raises:
            InvalidArgument: A filter is invalid, or this member knows no such data, organisation or person.
        """
        if not 0 <= last <= ENTRIES_MAX:
            raise InvalidArgument(f"ask for 0 to {ENTRIES_MAX} entries, not {last}; for more, export them as CSV")
        wanted = self._filter(data, person, org, since, until)

        def read() -> AuditReport:
            with self._reading(wanted) as (report, resolved):
                summary = _summarize(report, _matching(report, resolved), last)
            if since or until:
                summary["permits"] = self._permits(resolved)
            return summary

        return await run_in_thread(read)

    async def export(
        self, file: Path | str, *, data: str = "", person: str = "", org: str = "", since: str = "", until: str = ""
    ) -> list[str]:
        """Write all entries that match the filters of `trail` to a private CSV file.

        Returns the warnings about the trail itself, which are also the first rows of the file. For a period, the
        permits that were in force during it come next.
        """
        wanted = self._filter(data, person, org, since, until)

        def write() -> list[str]:
            with self._reading(wanted) as (report, resolved), atomic_write(Path(file)) as out:
                entries = map(entry_of, _matching(report, resolved))
                warnings = [*report.damage, *report.notes]
                permits = self._permits(resolved) if since or until else []
                out.writelines(as_csv(chain(map(_warning_entry, warnings), map(permit_entry, permits), entries)))
            return warnings

        warnings = await run_in_thread(write)
        filters = {"data": data, "person": person, "org": org, "since": since, "until": until}
        await self._session.record("audit-trail-exported", filters={key: text for key, text in filters.items() if text})
        return warnings

    async def approved_uses(self) -> list[ApprovedUse]:
        """List the recent studies and jobs that this member approved, with their data. This names no person."""

        def read() -> list[ApprovedUse]:
            with closing(SqliteReader(self._folder.ledger, frozen=True)) as ledger:
                return list(_approved_uses(Facts(self._session.settings.org_id, self._folder, ledger)))

        return await run_in_thread(read)

    def _filter(self, data: str, person: str, org: str, since: str, until: str) -> Filter:
        since_ms, until_ms = parse_period(since, until)
        own, since_ms = self._session.settings.org, min(max(since_ms, 0), TIME_MS_MAX)
        return Filter(own, data, org and parse_org(org), person, since_ms, until_ms)

    def _permits(self, wanted: Filter) -> list[PermitInForce]:
        try:
            return list(permits_in_force(journal_of(self._folder).read(), wanted))
        except OSError:
            return []  # The report already notes an unreadable journal.

    @contextmanager
    def _reading(self, wanted: Filter) -> Iterator[tuple[Report, Filter]]:
        """The report, and the filter with what its names stand for."""
        path = self._folder.ledger
        with closing(SqliteReader(path, frozen=True)) if path.exists() else nullcontext() as ledger:
            report = Report(self._folder, self._session.settings.org_id, ledger)
            if wanted.data:
                try:
                    wanted = wanted.with_descendants(self._folder, journal_of(self._folder).read().lineage)
                except OSError as error:
                    report.notes.append(
                        Message.of(
                            "The uses of data sets derived from {data} are missing: {error}",
                            data=wanted.data,
                            error=error,
                        )
                    )
            name = self._session.full_name(wanted.data)
            is_registered = ledger is not None and sharing.data_set(view(ledger, sharing.NAME), name) is not None
            # An empty report on a mistyped name would suggest that nobody used the data.
            if wanted.data and not is_registered and not any(map(wanted.names_data, report.records())):
                raise InvalidArgument(
                    Message.of(
                        "the ledger has no data set {name}, and the audit trail has no data or file {data}; to list "
                        "what was used: {lepton audit}",
                        name=name,
                        data=wanted.data,
                    )
                )
            if wanted.org and not _is_known_org(wanted, report, ledger):
                raise InvalidArgument(
                    Message.of(
                        "the ledger has no organisation {org}; to list them: {lepton network members}", org=wanted.org
                    )
                )
            if wanted.person and not self._is_account(wanted, report):
                wanted = replace(wanted, by_label=True)
                if not any(map(wanted.names_person, report.records())):
                    raise InvalidArgument(
                        Message.of("the audit trail names no person {person}; check the spelling", person=wanted.person)
                    )
            yield report, wanted

    def _is_account(self, wanted: Filter, report: Report) -> bool:
        """Whether the filter's person is a user's name in Lepton, now or at any time in the trail."""
        name = wanted.person.casefold()
        if name == OWNER or name.startswith(SSO_PREFIX) or Users(self._folder).get(name) is not None:
            return True
        return any(map(wanted.names_person, report.records()))


def _is_known_org(wanted: Filter, report: Report, ledger: SqliteReader | None) -> bool:
    """After a refounding, only the trail knows the members that were left out."""
    if wanted.org == wanted.own:
        return True
    if ledger is not None and membership.status_of(view(ledger, membership.NAME), OrgId(wanted.org)) is not None:
        return True
    return any(map(wanted.names_org, report.records()))


def _matching(report: Report, wanted: Filter) -> Iterator[Record]:
    return filter(wanted.matches, report.records(wanted.since_ms))


def _warning_entry(text: str) -> AuditEntry:
    return {**entry_of(Record(0, "warning", {"warning": text})), "time": ""}


def _summarize(report: Report, records: Iterator[Record], last: int) -> AuditReport:
    latest, total = deque[Record](maxlen=last), 0
    counts = defaultdict[tuple[str, str], Counter[str]](Counter)
    approvers = defaultdict[tuple[str, str], set[str]](set)
    linkages = defaultdict[tuple[str, str], set[str]](set)
    labels = defaultdict[tuple[str, str], dict[str, str]](dict)
    for record in records:
        latest.append(record)
        total += 1
        if (use := use_of(record)) is not None:
            key = str(record.fields.get("data") or UNKNOWN_DATA), str(record.fields.get("org", ""))
            counts[key][use] += 1
            approvers[key].update(record.approved_by)
            labels[key].update(record.approver_labels)
            if record.event == "linkage-attempted":
                linkages[key].add(record.subject)
    summary = [
        DataSummary(
            data=data,
            org=org,
            queries=count["queries"],
            jobs=count["jobs"],
            tasks=count["tasks"],
            fetches=count["fetches"],
            ledger_only=count["ledger_only"],
            linkages=len(linkages[data, org]),
            approved_by=sorted(approvers[data, org]),
            approver_labels=labels[data, org],
        )
        for (data, org), count in sorted(counts.items())
    ]
    entries = list(map(entry_of, latest))
    return AuditReport(
        summary=summary, entries=entries, total=total, damage=report.damage, notes=report.notes, head=report.head
    )


def _approved_uses(facts: Facts) -> Iterator[ApprovedUse]:
    plans = studies.studies_of(view(facts.state, studies.CONTRACT), facts.org, LISTED_MAX)
    jobs = training.newest_jobs(view(facts.state, training.CONTRACT), LISTED_MAX)
    subjects: list[studies.StudyView | training.JobView] = [*plans, *jobs]
    journal = journal_of(facts.folder).read()
    answered = answered_queries(facts.folder, facts.org) if plans else {}
    for subject in subjects:
        queries = answered.get(subject.id.hex(), 0) if isinstance(subject, studies.StudyView) else None
        for approval in (approval for approval in subject.approvals if approval.org == facts.org):
            yield {
                "data": facts.approved_data(subject.id, approval).get("data", UNKNOWN_DATA),
                "kind": "job" if queries is None else "study",
                "id": subject.id.hex(),
                "name": subject.terms.name,
                "org": subject.proposer,
                "state": _state_of(facts, journal, subject),
                "queries": queries,
            }


def _state_of(facts: Facts, journal: Journal, subject: studies.StudyView | training.JobView) -> str:
    # Imported lazily: loads the kinds of query.
    from node.app.daemon.studies.documents import is_paused, study_summary

    if isinstance(subject, training.JobView):
        return "stopped" if is_stopped_job(journal, subject) else subject.state.name.lower()
    name = Name.of(Kind.STUDY, subject.id)
    if withdrawal_stop(journal, name) is not None:
        return "withdrawn"
    time_ms = now_ms(facts.state)
    status = partial(permit_status, Statuses(facts.folder, facts.org, facts.state), name)
    summary = study_summary(facts.state, subject, time_ms)
    summary["paused"] = is_paused(subject, status, time_ms)
    return study_state(summary)
