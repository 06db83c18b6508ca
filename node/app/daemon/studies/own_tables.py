"""Records in the journal under which rules this member has contributed to tables, so that no ledger can hide one.

The ledger is read only for the first table of each version of a study. It can show tables that the journal lacks, such
as those from before an upgrade or a restore.
"""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from node.app.consent.entries.approvals import family_of
from node.app.consent.lifecycle.store import JournalFile
from node.base.codec import decode, encode
from node.base.ports import StateReader
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import SlotKey, TablesSlot
from node.engine.training.algorithms.table_history import (
    TABLE_KINDS,
    MergeRules,
    has_conflicting_tables,
    has_version_1_tables,
    rules_of,
)
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView


@dataclass(frozen=True, slots=True)
class _Record:
    """The tables of one version of a study. Its encoding is part of the journal's format."""

    rules: MergeRules
    has_ledger_conflict: bool
    """Whether the ledger showed a table with conflicting rules when the first of these began."""


@dataclass(frozen=True, slots=True)
class OwnTables:
    """Implements the engine's `TableHistory`. Methods raise `AnalyticsError` and `OSError`."""

    state: StateReader
    journal: JournalFile

    def merges_by_counts(self, study: StudyView, query: JobView) -> bool:
        if query.name not in TABLE_KINDS:
            return False
        if records := list(_records(self.journal.read(), study)):
            return any(record.rules.by_counts for record in records)
        return has_version_1_tables(self.state, study, query)

    async def begin(self, study: StudyView, query: JobView, *, by_counts: bool) -> bool:
        if query.name not in TABLE_KINDS:
            return False
        rules = rules_of(study, by_counts=by_counts)
        slot = _slot(study.id, by_counts)
        if self.journal.read().release(slot) is None:
            record = _Record(rules, has_conflicting_tables(self.state, study, rules))
            # Nothing is sent, so it must not count among the releases of the study's permit.
            entry = Release(Name.of(Kind.STUDY, study.id, "tables"), slot, encode(record))
            await asyncio.to_thread(self.journal.reconcile, partial(_unless_used, entry))
        journal = self.journal.read()
        own = _record(journal, slot)
        if own is None or own.has_ledger_conflict or rules.conflicts_with(own.rules):
            return True
        return any(rules.conflicts_with(record.rules) for record in _records(journal, study))


def _slot(study: bytes, by_counts: bool) -> SlotKey:
    return TablesSlot(study, "counts" if by_counts else "order").key


def _unless_used(entry: Release, journal: Journal) -> list[Release]:
    return [entry] if journal.release(entry.slot) is None else []


def _record(journal: Journal, slot: SlotKey) -> _Record | None:
    release = journal.release(slot)
    return None if release is None else decode(_Record, release.digest)


def _records(journal: Journal, study: StudyView) -> Iterator[_Record]:
    """Those of all versions of the study that this member has approved."""
    family = family_of(journal, study)
    for permit in journal.permits(Kind.STUDY, stopped=True):
        if permit.family != family:
            continue
        for by_counts in (False, True):
            if (record := _record(journal, _slot(bytes.fromhex(permit.name.subject), by_counts))) is not None:
                yield record
