"""Permits as JSON documents and as text. Any of their texts may be forged, so each becomes one printable line."""

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final

from node.api.oversight.permit_notes import data_notes, held_back, is_paused_study, notes_of
from node.api.oversight.permit_titles import described_title
from node.api.permit_shapes import PermitChange, PermitDetails, PermitRelease, PermitSummary
from node.app.consent.entries.acceptances import accepted_for
from node.app.consent.entries.approvals import option_rows
from node.app.consent.entries.grant_terms import effective_permit
from node.app.consent.entries.scopes import Scope, scopes_of
from node.app.consent.kinds.registry import KINDS
from node.app.consent.lifecycle.overview import Item, stop_of
from node.app.consent.lifecycle.reach import Reach
from node.app.text.budgets import DELTA_MAX, DELTA_MIN
from node.app.text.keep_until import day_before
from node.app.text.timestamps import until_text
from node.app.text.words import word, words
from node.base.messages import Message, edited
from node.base.ml.accounting import DEFAULT_DELTA, epsilon_of
from node.base.text import is_text
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop
from node.core.permits.journal import data_account, privacy_account, quota_account
from node.core.permits.slots import PinSlot, parse_slot

Row = tuple[str, str]

RELEASES_MAX: Final = 100
CACHED_MAX: Final = 4_096
_FIXED_TERMS: Final = ("effect", "stopping it", "otherwise", "from height", "options", "runs on")
_WORD_LISTS: Final = ("operations", "answers automatically")


def one_line(text: str) -> str:
    """Text after a line break could pass for Lepton's own."""
    return "".join(char if is_text(char, 1) else "\N{REPLACEMENT CHARACTER}" for char in text)


def summary_of(reach: Reach, item: Item) -> PermitSummary:
    """What a permit allows, and what of that is blocked now."""
    journal = reach.journal
    permit = item.permit
    stop = stop_of(journal, permit.name)
    blocks = list(held_back(reach, item))
    blocked = [org for org, _ in blocks if org is not None]
    reasons = dict.fromkeys([*(reason for _, reason in blocks), *data_notes(reach, item)])
    summary: PermitSummary = {
        "id": permit.name.id,
        "kind": permit.name.kind.name.lower(),
        "state": item.state,
        "paused": item.state == "active" and is_paused_study(reach, permit),
        "title": one_line(permit.title),
        "data": [one_line(data) for data in _data(permit)],
        "recipients": [one_line(org) for org in permit.orgs],
        "blocked": [one_line(org) for org in dict.fromkeys(blocked)],
        "notes": [edited(note, one_line) for note in (*reasons, *notes_of(journal, item))],
        "expires_ms": _effective(journal, item).expires_ms or None,
        "epsilon": None,
        "spent_epsilon": None,
        "delta": None,
        "unit": permit.unit and one_line(permit.unit),
        "quota": permit.quota,
        "used": None if permit.quota is None else journal.total(quota_account(permit)),
        "person": permit.person,
        "since_ms": permit.time_ms or None,
        "reason": "" if stop is None else one_line(stop.reason),
    }
    if permit.limit is not None:
        is_budget = permit.name.kind is Kind.BUDGET
        account = data_account(permit.data[0]) if is_budget else privacy_account(permit)
        summary["delta"] = delta = _delta(permit)
        summary["epsilon"] = _epsilon(permit.limit, delta)
        summary["spent_epsilon"] = _epsilon(journal.total(account), delta)
    return summary


def details_of(reach: Reach, item: Item) -> PermitDetails:
    """The summary with the terms, the history and the latest releases."""
    journal = reach.journal
    permit = item.permit
    releases = [release for release in journal.releases(permit.name) if _is_listed(release, permit)]
    terms = term_rows(_effective(journal, item))
    return {
        **summary_of(reach, item),
        "terms": dict([*terms, *_scope_rows(journal, permit), *_accepted_rows(journal, permit.name)]),
        "requires": [name.id for name in permit.requires],
        "history": [_change(entry, _delta(permit)) for entry in _history(journal, permit.name)],
        "releases": [_release(release, permit) for release in releases[-RELEASES_MAX:]],
        "release_count": len(releases),
    }


def limits_text(permit: PermitSummary) -> str:
    """Such as `3 of 200 queries; ε = 1.2 of 8 per row (δ = 1e-05)`."""
    parts = []
    if permit["quota"] is not None:
        if permit["kind"] in ("linkage", "repeat"):
            parts.append(Message.of("{used:,} of {quota:,} ids", used=permit["used"], quota=permit["quota"]))
        else:
            parts.append(Message.of("{used:,} of {quota:,} queries", used=permit["used"], quota=permit["quota"]))
    if permit["epsilon"] is not None:
        spending = Message.of(
            "ε = {spent:.4g} of {limit:.4g} per {unit} (δ = {delta:g})",
            spent=permit["spent_epsilon"],
            limit=permit["epsilon"],
            unit=permit["unit"] or word("row"),
            delta=permit["delta"],
        )
        parts.append(spending)
    return Message("; ").join(parts)


def recipients_text(permit: PermitSummary) -> str:
    """Marks those that get nothing now."""
    return Message(", ").join(
        Message.of("{org} (blocked)", org=org) if org in permit["blocked"] else org for org in permit["recipients"]
    )


def summary_rows(permit: PermitSummary) -> list[Row]:
    """What a permit allows, as labels and texts."""
    rows = [
        (permit["kind"], described_title(permit["title"], permit["kind"])),
        ("data", ", ".join(permit["data"])),
        ("recipients", recipients_text(permit)),
        ("expires", expiry_text(permit)),
        ("spent", limits_text(permit)),
        *(("note", note) for note in permit["notes"]),
    ]
    return [(label, text) for label, text in rows if text]


def term_rows(permit: Permit) -> list[Row]:
    """What the summary leaves out. The labels are unique."""
    rows = option_rows(permit)
    if permit.terms:
        rows += KINDS[permit.name.kind].term_rows(permit)
    return [(label, edited(_described(label, text), one_line)) for label, text in rows if text]


def expiry_text(permit: PermitSummary) -> str:
    """The expiry as it was typed: the last day, or a time in UTC. Empty if it has none."""
    if not (expires_ms := permit["expires_ms"]):
        return ""
    if permit["kind"] in ("study", "follow"):
        # A study expires at the midnight after the date in its file.
        return day_before(expires_ms)
    return until_text(expires_ms)


def _described(label: str, text: str) -> str:
    """Marks the terms that are Lepton's own words."""
    if isinstance(text, Message):
        return text
    if label in _WORD_LISTS:
        return words(text.split(", "))
    return word(text) if label in _FIXED_TERMS else text


def _effective(journal: Journal, item: Item) -> Permit:
    if item.state == "unconfirmed":
        # Confirming it may also confirm other terms for its agreement.
        return item.permit
    return effective_permit(journal, item.permit)


def _scope_rows(journal: Journal, permit: Permit) -> Iterator[Row]:
    """Which versions of an extended grant may have which columns. The terms list only all columns together."""
    if permit.name.kind is not Kind.GRANT or not permit.data:
        return
    scopes = scopes_of(journal, permit.name, permit.data[0])
    extensions = scopes if permit.family else scopes[1:]
    if extensions and not permit.family:
        yield "columns at first", _columns_text(scopes[0])
    for number, scope in enumerate(extensions, start=1):
        later = word(", and later ones") if scope.last is None else ""
        yield (
            f"extension {number}",
            Message.of(
                "version {number} in your vault{later}, with: {columns}",
                number=scope.first,
                later=later,
                columns=_columns_text(scope),
            ),
        )


def _columns_text(scope: Scope) -> str:
    if scope.columns is None:
        return Message.of("those of the named versions")
    return one_line(", ".join(scope.columns or ["none"]))


def _accepted_rows(journal: Journal, name: Name) -> list[Row]:
    accepted = accepted_for(journal, name)
    return [("accepted", ", ".join(accepted))] if accepted else []


def _data(permit: Permit) -> Iterator[str]:
    yield from permit.data
    yield from (text for label, text in option_rows(permit) if label == "file")


def _history(journal: Journal, name: Name) -> Iterator[Permit | Stop]:
    """Setting a budget can write two entries: one that restricts at once, and then the permit. They are one change."""
    previous = None
    for entry in journal.history(name):
        is_limit = name.kind is Kind.BUDGET and isinstance(entry, Permit) and entry.limit is not None
        if not (is_limit and previous == (entry.limit, entry.person)):
            yield entry
        previous = (entry.limit, entry.person)


def _change(entry: Permit | Stop, delta: float) -> PermitChange:
    return {
        "event": _event(entry),
        "time_ms": entry.time_ms,
        "person": entry.person,
        "reason": one_line(entry.reason) if isinstance(entry, Stop) else "",
        "epsilon": None if entry.limit is None else _epsilon(entry.limit, delta),
    }


def _event(entry: Permit | Stop) -> str:
    if isinstance(entry, Permit):
        return "permitted"
    if entry.limit is not None:
        return "lowered"
    return "ended" if entry.keeps_results else "stopped"


def _is_listed(release: Release, permit: Permit) -> bool:
    slot = parse_slot(release.slot)
    if isinstance(slot, PinSlot):
        # A private query is charged before anything leaves.
        return _cost(release, permit) > 0
    return slot is None or slot.HAS_LEFT


def _cost(release: Release, permit: Permit) -> int:
    return sum(charge.amount for charge in release.charges if charge.account == privacy_account(permit))


def _description(release: Release) -> str:
    if (slot := parse_slot(release.slot)) is None:
        return release.slot
    return slot.describe(word("query" if release.permit.kind is Kind.STUDY else "job"))


def _release(release: Release, permit: Permit) -> PermitRelease:
    cost = _cost(release, permit)
    epsilon = _epsilon(cost, _delta(permit)) if cost else None
    what = edited(_description(release), one_line)
    return {"what": what, "slot": one_line(release.slot), "time_ms": release.time_ms, "epsilon": epsilon}


def _delta(permit: Permit) -> float:
    """A limit holds for every δ. Only a budget records the one at which its owner has stated it."""
    with suppress(ValueError):
        if permit.name.kind is Kind.BUDGET and DELTA_MIN <= float(permit.options) <= DELTA_MAX:
            return float(permit.options)
    return DEFAULT_DELTA


@lru_cache(CACHED_MAX)
def _epsilon(cost: int, delta: float) -> float:
    """Each conversion takes milliseconds."""
    return epsilon_of(cost, delta)
