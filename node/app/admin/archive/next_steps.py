"""What the operator must do or decide after a restore, as far as the restored folder shows it."""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.app.admin.archive.records import Summary
from node.app.consent.lifecycle.overview import MALFORMED, label_of
from node.app.consent.lifecycle.store import JournalFile
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.users import Users
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.core.permits import Kind
from node.edge.storage import StoreError
from node.ledger.apply import members_at_head
from node.ledger.system import HEAD_KEY

LISTED_MAX: Final = 10


@dataclass(frozen=True, slots=True)
class NextStep:
    """One thing to do or decide."""

    code: str
    text: str
    is_before_start: bool


def next_steps(staged: Folder, root: Path, summary: Summary, survivors: tuple[str, ...]) -> Iterator[NextStep]:
    """The steps for the folder `staged`, which is about to become `root`. Raises `OSError`."""
    for code, text in _before_start(staged, root, summary, survivors):
        yield NextStep(code, text, is_before_start=True)
    for code, text in _after_start(staged, survivors):
        yield NextStep(code, text, is_before_start=False)


def _before_start(
    staged: Folder, root: Path, summary: Summary, survivors: tuple[str, ...]
) -> Iterator[tuple[str, str]]:
    yield "old-daemon", "Make sure that the old daemon can never run again. Two would get this member suspended."
    if summary.folder != str(root.resolve()) and os.path.exists(Folder(Path(summary.folder)).settings):
        yield (
            "old-folder",
            (
                f"To replace the member, move or delete {summary.folder}. While it exists, this folder counts "
                "as a copy, and deletes nothing outside itself."
            ),
        )
    for item in summary.outside:
        if os.path.isabs(item.place) and not os.path.exists(item.place):
            yield "missing-file", f"Put back {item.place}, which the archive lacks: {item.what}."
    repeated = "opt-outs (data exclude, data erase), data remove, program forbid, permit stop"
    if staged.permits.name in survivors:
        repeated = "opt-outs (data exclude, data erase), data remove"
    yield (
        "repeat-withdrawals",
        f"Repeat what you did after {iso(summary.time_ms)}: {repeated}, withdrawals that were still pending, "
        "withheld task results, and changes to users or node.toml.",
    )
    if staged.genesis.exists() and not staged.ledger.exists():
        yield (
            "no-ledger",
            Message.of("If the member finds no peer, ask one for an invite: {lepton network join} INVITE"),
        )


def _after_start(staged: Folder, survivors: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    if staged.halt.exists():
        yield "halt", Message.of("A halt was set. If that upgrade is over, run: {lepton halt-at} --off")
    if _may_need_vote(staged):
        yield (
            "recover",
            Message.of(
                "This member neither votes nor uses data until it sees new blocks. Ask the others whether the network "
                "still has three members or fewer. Only then does it need: {lepton recover}"
            ),
        )
    yield "doctor", Message.of("Once it has caught up, look for missing data sets and keys: {lepton doctor}")
    yield (
        "verify-data",
        Message.of("Check the vault, which also finishes removals in outside stores: {lepton data verify}"),
    )
    yield (
        "confirm-permits",
        Message.of("Then confirm or reject the consent that is newer than the backup: {lepton permit list}"),
    )
    if staged.permits.name not in survivors:
        yield (
            "repeat-purges",
            Message.of("Repeat each purge since the backup, which has those files again: {lepton purge} ID"),
        )
    if names := [account.name for account in Users(staged).all() if account.credentials]:
        yield (
            "renew-users",
            Message.of(
                "The first start voids the links and tokens of {names}. Give each a new one: {lepton user renew} NAME "
                "--link, or --token",
                names=_listed(names),
            ),
        )
    if jobs := _open_jobs(staged):
        yield "open-jobs", Message.of("Check what was running ({jobs}): {lepton status}", jobs=_listed(jobs))


def _may_need_vote(staged: Folder) -> bool:
    # A damaged ledger must not prevent the restore. `lepton doctor` reports it.
    with suppress(StoreError, *MALFORMED), stored_ledger(staged) as state:
        if state.get(HEAD_KEY) is not None:
            members = members_at_head(state)
            return len(members.keys) <= members.quorum
    return staged.genesis.exists()


def _open_jobs(staged: Folder) -> list[str]:
    if not staged.permits.exists():
        return []
    journal = JournalFile(Folder(staged.root.absolute())).read()
    return [label_of(permit.name) for permit in journal.unfinished() if permit.name.kind is Kind.JOB]


def _listed(names: list[str]) -> str:
    more = f" and {len(names) - LISTED_MAX} more" if len(names) > LISTED_MAX else ""
    return ", ".join(names[:LISTED_MAX]) + more
