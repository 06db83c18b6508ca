"""Holds a successor's ledger to what the retired one allowed with this member's data."""

from collections.abc import Sequence
from typing import Final

import structlog

from node.app.daemon.consent.pending import PendingState
from node.app.folder.retirement import read_baseline, write_baseline
from node.app.folder.settings import Folder
from node.app.folder.withdrawals import Withdrawal
from node.ledger.apply import members_at_head
from node.ledger.contracts import access, agreements, privacy, rules, sharing
from node.ledger.overlay import Overlay
from node.ledger.refounding.baseline import Baseline, differences, granted_by_rules, permissions

SHOWN_MAX: Final = 20
_PERMITTING: Final = (access.NAME, agreements.NAME, privacy.NAME, rules.NAME, sharing.NAME)

log = structlog.get_logger()


class BaselineCheck:
    """Has no effect unless the folder has followed a successor."""

    def __init__(self, folder: Folder, pending: PendingState) -> None:
        self._folder = folder
        self._pending = pending
        self._checked: tuple[object, str | None] | None = None

    def why_paused(self) -> str | None:
        """What the ledger allows that neither the retired one nor this member's later calls did."""
        if not self._folder.baseline.exists():
            return None
        if self._checked is None or self._checked[0] != self._pending.revision:
            self._checked = self._pending.revision, self._compare()
        return self._checked[1]

    def note(self, calls: Sequence[tuple[str, str, bytes]]) -> None:
        """Add to the baseline what these calls of this member permit. Call it before they are sent."""
        own = [Withdrawal(*call) for call in calls if call[0] in _PERMITTING]
        if not own or not self._folder.baseline.exists():
            return
        try:
            baseline, state = read_baseline(self._folder), Overlay(self._pending.committed)
            before = permissions(state, baseline)
            for call in own:
                self._pending.apply(state, call)
            self._allow(baseline, permissions(state, baseline) - before)
            self._checked = None
        except Exception:
            # The call may be a withdrawal, so it must go out. Anything that it permits pauses the use of data.
            log.exception("cannot add a call to the baseline")

    def _compare(self) -> str | None:
        state, path = self._pending, self._folder.baseline
        try:
            baseline = read_baseline(self._folder)
            if baseline.org not in members_at_head(state).keys:
                return "this member has followed a refounding, and its ledger doesn't list it as a member"
            found = differences(state, self._allow(baseline, granted_by_rules(state, baseline, state.frame())))
        except Exception as error:
            # A forged state can break any assumption of the code that reads it.
            found = [f"the comparison failed with {error!r}"]
        if not found:
            return None
        more = [f"and {len(found) - SHOWN_MAX} more"] if len(found) > SHOWN_MAX else []
        listed = "".join(each if each.isprintable() else "?" for each in "; ".join([*found[:SHOWN_MAX], *more]))
        return (
            f"this member's data has other terms than before the refounding: {listed}. Undo that, or delete {path} to "
            "trust the new ledger; see docs/refounding.md"
        )

    def _allow(self, baseline: Baseline, more: set[str]) -> Baseline:
        if not more.issubset(baseline.allowed):
            baseline = baseline.allowing(more)
            write_baseline(self._folder, baseline)
        return baseline
