"""Records each `keep_until` in the journal, so that no later ledger can move it or hide what it applies to.

A member records the date when it first approves or proposes the work, or else before it stores the first file.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from node.app.consent.entries.purges import is_purged
from node.base.codec import decode, encode
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import DeadlineSlot, QueryDeadlineSlot
from node.ledger.contracts.about import keep_until_of
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView

_DEADLINES: Final = Name.of(Kind.PROPOSAL, "deadlines")
"""Nothing is sent, so these entries must not count among the releases of a permit."""


@dataclass(frozen=True, slots=True)
class Deadline:
    """When to purge a job or a version of a study. Its encoding is part of the folder's format."""

    id: Digest
    is_study: bool
    name: str
    until_ms: int


def deadline_entries(journal: Journal, work: JobView | StudyView | None) -> list[Release]:
    """The entry for a job's or study's date, if it has one and the journal has none."""
    if work is None or journal.release(DeadlineSlot(work.id).key) is not None:
        return []
    is_study = isinstance(work, StudyView)
    until_ms = keep_until_of(work.about if isinstance(work, StudyView) else work.options.about)
    if until_ms is None:
        return []
    deadline = Deadline(work.id, is_study, work.terms.name, until_ms)
    return [Release(_DEADLINES, DeadlineSlot(work.id).key, encode(deadline))]


def storage_entries(job: JobView, study: StudyView | None, journal: Journal) -> Iterator[Release]:
    """The entries that precede the first file of a job, or of a query of `study`."""
    if study is None:
        yield from deadline_entries(journal, job)
        return
    new = deadline_entries(journal, study)
    yield from new
    recorded = journal.release(DeadlineSlot(study.id).key)
    if recorded is None and not new:
        if journal.last(Name.of(Kind.STUDY, study.id)) is None:
            # An analyst has no permit that says "no date", so the ledger could add one later.
            yield Release(_DEADLINES, DeadlineSlot(study.id).key)
        return
    slot = QueryDeadlineSlot(job.id).key
    if (recorded or new[0]).digest and journal.release(slot) is None:
        yield Release(_queries_name(study.id), slot, job.id)


def open_deadlines(journal: Journal) -> list[Deadline]:
    """Those that no purge has met, earliest first."""
    deadlines = (decode(Deadline, release.digest) for release in journal.releases(_DEADLINES) if release.digest)
    return sorted((each for each in deadlines if not is_purged(journal, each.id)), key=lambda each: each.until_ms)


def stored_queries(journal: Journal, study: Digest) -> list[Digest]:
    """The queries of a study with a date for which this member may have files."""
    return [Digest(release.digest) for release in journal.releases(_queries_name(study))]


def _queries_name(study: Digest) -> Name:
    return Name.of(Kind.PROPOSAL, study, "queries")
