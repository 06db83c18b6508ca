"""This member's other studies, whose results an analyst could compare. The journal lists them, not the ledger."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import decode_plan
from node.app.consent.datasets.data_import import without_fingerprint
from node.app.consent.entries.approvals import name_of, used_options
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.folder.selections import Selection, data_name
from node.app.folder.study_choices import StudyChoices
from node.base.messages import Message
from node.base.read_hints import cell_choice, redcap_choice
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.core.permits.journal import FINISHED
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView

Table = tuple[str, Digest]
"""The name of a file or data set, and the SHA-256 of its content. Tables that share either count as the same."""


@dataclass(frozen=True, slots=True)
class TableUse:
    """An approval of a study that has had queries, or still can."""

    study: Digest
    family: str
    plan: bytes | None
    """None if the approval was imported without its ledger."""
    selection: Selection
    stored: StudyChoices | None
    """None if they are damaged."""
    has_queries: bool

    def is_of(self, table: Table) -> bool:
        """Whether the study has this table."""
        name, sha256 = table
        if self.stored is not None and self.stored.sha256 == sha256:
            return True
        return without_fingerprint(name) == without_fingerprint(data_name(self.selection))


async def other_uses(shown: Shown, records: StudyRecords, study: StudyView) -> list[TableUse]:
    """The approvals that one of this study would join, newest first. Raises `OSError`.

    Once the study has had queries, they include its own.
    """
    uses = []
    for permit in reversed(shown.journal.permits(Kind.STUDY, stopped=True)):
        id_ = id_in(permit.name.subject)
        is_open = shown.journal.stop(permit.name) is None and permit.expires_ms != FINISHED
        is_queried = has_queries(shown, id_)
        if not is_queried and (not is_open or permit.name == name_of(study)):
            continue
        for options in reversed(used_options(shown.journal, permit.name)):
            stored = None
            with suppress(AnalyticsError):
                # Only the decryption runs in a thread: the ledger's connection belongs to this one.
                stored = await asyncio.to_thread(records.open, id_, options)
            plan = None if options.study is None else options.study.plan
            uses.append(TableUse(id_, permit.family, plan, options.selection, stored, is_queried))
    return uses


def row_choice_warnings(uses: Iterable[TableUse], read_as: Sequence[str]) -> list[str]:
    """Name the studies that read other rows of the same sheet. A workbook that was saved again has a new history."""
    sheet, *rows = cell_choice(read_as)
    choices = [(id_, cell_choice(hints)) for id_, hints in _queried(uses)]
    ids = [id_ for id_, (other, *other_rows) in choices if other == sheet and other_rows != rows]
    if not ids:
        return []
    warning = Message.finding(
        "other-rows-of-sheet",
        "studies have had queries on other rows of this sheet ({studies}). Subtracting their results reveals the sums "
        "of the rows that differ, even if these are few",
        studies=", ".join(dict.fromkeys(ids)),
    )
    return [warning]


def form_choice_warnings(uses: Iterable[TableUse], read_as: Sequence[str]) -> list[str]:
    """Name the studies that read another form or event. The checks of cohorts compare rows, not their persons."""
    ids = [id_ for id_, hints in _queried(uses) if redcap_choice(hints) != redcap_choice(read_as)]
    if not ids:
        return []
    warning = Message.finding(
        "other-form-or-event",
        "studies have had queries on another form or event of this REDCap export ({studies}). Its rows can have the "
        "same patients' values, so subtracting the results can reveal those of a few patients",
        studies=", ".join(dict.fromkeys(ids)),
    )
    return [warning]


def _queried(uses: Iterable[TableUse]) -> list[tuple[str, Sequence[str]]]:
    """The short id and the hints of each study that has had a query."""
    return [(use.study.hex()[:8], use.stored.read_as) for use in uses if use.stored and use.has_queries]


def level_warnings(uses: Iterable[TableUse], level: str, family: str) -> list[str]:
    """Name the studies of a table at another level of disclosure. An amendment replaces those of its `family`."""
    others: dict[object, str] = {}
    for use in uses:
        is_replaced = use.family == family and not use.has_queries
        if not is_replaced and use.plan is not None and decode_plan(use.plan).disclosure not in (level, "private"):
            # Only the newest version of each study.
            others.setdefault(use.family or use.study, use.study.hex()[:8])
    if not others:
        return []
    ids = ", ".join(others.values())
    if level == "private":
        return [
            Message.finding(
                "table-in-non-private-studies",
                "this table is also in studies that are not private ({studies}). The guarantee doesn't cover their "
                "results",
                studies=ids,
            )
        ]
    other_level = "guarded" if level == "exact" else "exact"
    return [
        Message.finding(
            "table-in-other-studies",
            "this table is also in {level} studies ({studies}). The rules of a guarded study don't protect it from "
            "anyone who gets exact results",
            level=other_level,
            studies=ids,
        )
    ]


def has_queries(shown: Shown, id_: Digest) -> bool:
    """Whether the journal or the ledger has a query of a study. Only the ledger has those that a restore has lost."""
    study = studies.study(view(shown.state, studies.CONTRACT), id_)
    if study is not None and study.asked:
        return True
    return shown.journal.has_releases(Name.of(Kind.STUDY, id_))
