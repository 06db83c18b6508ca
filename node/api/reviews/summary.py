"""Lays out the review that studies and jobs share, and decides what is a warning and what is a detail."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from node.api.session import WHO_SEES, Review
from node.base.findings.declaration import Outcome
from node.base.messages import Message, is_warning
from node.base.types import data_owner

COLUMNS_SHOWN_MAX: Final = 20
# The dashboard translates these.
LABELS: Final = ("Who asks", "Purpose", "Data", "What leaves", WHO_SEES, "Until when", "Main risk")


@dataclass(frozen=True, slots=True)
class ChosenData:
    """The data that an approval would use."""

    name: str
    """A file, or a data set as `owner/name`."""
    version: int | None = None
    notes: tuple[str, ...] = ()
    fetched: tuple[str, ...] = ()
    """The other members' data sets whose rows it has."""


@dataclass(frozen=True, slots=True)
class Answers:
    """The sentences of the summary that depend on the kind of study or job."""

    used: Sequence[str]
    """Which of the data's rows and columns are read."""
    leaves: Sequence[str]
    seen: Sequence[str]
    until: Sequence[str]
    risk: Sequence[str]


def build_review(
    work: Mapping[str, Any],
    data: ChosenData | None,
    answers: Answers,
    notes: Iterable[str],
    details: Iterable[tuple[str, str]],
) -> Review:
    """The review of a study's or a job's document. `data` is None until the approver has chosen it."""
    texts = (
        _asker(work),
        [work["purpose"]],
        [_data(data, is_refresh=bool(work.get("changes_only_data"))), *_row_owners(data), *answers.used],
        answers.leaves,
        answers.seen,
        [*answers.until, _retention(work)],
        answers.risk,
    )
    summary = tuple((label, Message(" ").join(parts)) for label, parts in zip(LABELS, texts, strict=True))
    distinct = dict.fromkeys(filter(None, (*(data.notes if data else ()), *notes)))
    # A long list of an amendment's changes must not push the explicit warnings out of sight.
    warnings = sorted((note for note in distinct if not _is_routine(note)), key=lambda note: not is_warning(note))
    routine = [("", note) for note in distinct if _is_routine(note)]
    return Review(work["name"], summary, tuple(warnings), (*routine, *details))


def columns_used(names: Sequence[str]) -> str:
    """Say which columns are read."""
    if len(names) > COLUMNS_SHOWN_MAX:
        return Message.note("review-column-count", "{count:,} columns, listed under Details.", count=len(names))
    return Message.note("review-columns", "Columns: {columns}.", columns=", ".join(names) or "-")


def privacy_risk(unit: str | None) -> str:
    """What differential privacy with this unit leaves unprotected."""
    if unit is None:
        return Message.note("review-risk-rows", "The noise protects single rows, and a person with several less.")
    return Message.note("review-risk-unit", "The noise protects persons only if {unit} identifies them.", unit=unit)


def _is_routine(note: str) -> bool:
    """Whether a note goes under "Details". An undeclared one doesn't, so that a new one is never hidden."""
    return Message(note).outcome in (Outcome.REPAIRS, Outcome.DETAIL)


def _asker(work: Mapping[str, Any]) -> list[str]:
    about = work.get("about", {})
    stated = [about[name] for name in ("investigator", "ethics_reference") if name in about]
    if not stated:
        return [work["proposer"]]
    return [work["proposer"], Message.note("review-stated", "({stated}; not verified)", stated=", ".join(stated))]


def _data(data: ChosenData | None, *, is_refresh: bool) -> str:
    if data is None and is_refresh:
        return Message.note("review-data-latest", "Your data set's latest version, which the next page names.")
    if data is None:
        return Message.note("review-data-open", "The data that you choose.")
    if data.version is None:
        return f"{data.name}."
    return Message.note("review-data-version", "{data}, version {version}.", data=data.name, version=data.version)


def _row_owners(data: ChosenData | None) -> list[str]:
    if data is None:
        return []
    return [
        Message.note("review-rows-of", "The rows from {data} belong to {owner}.", data=name, owner=data_owner(name))
        for name in data.fetched
    ]


def _retention(work: Mapping[str, Any]) -> str:
    if date := work.get("keep_until"):
        return Message.note(
            "review-kept-until",
            "Daemons delete the results after {date}. That cannot bind a modified daemon, exports or backups.",
            date=date,
        )
    return Message.note("review-kept", "The others keep the results indefinitely.")
