"""Follows the ledger in the journal: records what has ended, counts fetches, and applies the owner's access rules.

In the other direction, it revokes the grants that the journal has ended or declined, so that both sides see one state.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from node.app.consent.entries.access_rules import FETCHES, counted, extended_by_rule, granted_by_rule, missed_counts
from node.app.consent.entries.following import lapses
from node.app.consent.entries.imported_scopes import unscoped
from node.app.consent.entries.job_results import AwaitedResults, ended_results
from node.app.consent.entries.linkages import restore_stops
from node.app.consent.entries.quotas import merged_quotas
from node.app.consent.entries.reapprovals import completed_studies
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.spending import has_running_work, missed_releases, missed_totals
from node.app.consent.entries.version_numbers import missed_pins
from node.app.consent.lifecycle.changed_grants import ChangedGrants
from node.app.consent.lifecycle.endings import ended, missed_withdrawals
from node.app.consent.lifecycle.key_holders import missed_keys
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import JournalFile
from node.app.consent.lifecycle.unserved import declined, ending_time_ms, revocations
from node.app.daemon.auditor import FETCH_PREFIX, fetch_id
from node.base.codec import decode
from node.base.ports import Clock, Writes
from node.base.types import Digest, Height, OrgId
from node.core.permits import Entry, Journal, Kind, Name
from node.edge.vault import Vault, VaultError
from node.engine.capability import Capability
from node.engine.submitter import VALID_MS
from node.ledger.contracts import access, agreements, linkages, privacy, rules, sharing, studies
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.contract import touches
from node.ledger.system import HEAD_KEY, head

POLL_S: Final = 1.0

log = structlog.get_logger()


class LedgerFollower(Capability):
    """The only permits that it writes are those that a stored rule or approval allows, and budgets that restrict."""

    def __init__(
        self,
        org: OrgId,
        journal: JournalFile,
        pending: PendingState,
        clock: Clock,
        vault: Callable[[], Vault],
        is_stale: Callable[[], bool],
    ) -> None:
        """`is_stale` says whether the ledger may lack what this member did before it was restored."""
        self._org = org
        self._journal = journal
        self._pending = pending
        self._clock = clock
        self._vault = vault
        self._is_stale = is_stale
        self._started_ms = clock.now().wall_ms
        self._is_restored = is_stale()
        self._has_gap = True
        """Whether the ledger may have blocks that the journal has not followed."""
        self._has_counted = False
        """Totals are compared once per start, because nothing shows that the journal alone was lost or restored."""
        self._followed: object = None
        self._awaited = AwaitedResults()
        self._known_ms = 0 if pending.get(HEAD_KEY) is None else head(pending).time_ms
        """The ledger's time at the start, or after a restore. Later grants by rule were never decided before."""
        self._grants = ChangedGrants()

    def is_catching_up(self) -> bool:
        """Whether a restored journal still lacks the stops and the spending that the ledger has. Raises `OSError`."""
        self._is_restored |= self._is_stale()
        if self._is_restored or self._followed is None:
            self._follow()
        return self._is_restored

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Decide on new grants at once, so that each sees the counts of its own block."""
        self._has_gap |= writes is None
        self._grants.on_block(writes)
        if touches(writes, access.NAME, agreements.NAME, linkages.NAME, privacy.NAME, rules.NAME, studies.CONTRACT):
            self._follow()
        if touches(writes, agreements.NAME, rules.NAME, sharing.NAME) and not self._is_restored:
            self._write(missed_pins)
        for key, value in () if writes is None or self._is_restored else writes.state:
            if key.startswith(FETCH_PREFIX) and value is not None:
                fetch = decode(Fetched, value)
                self._write(partial(self._ruled_fetch, key, fetch))
                self._write(partial(_counted_fetch, key, fetch))

    async def run(self) -> None:
        """Polls, because commands confirm permits, and rules read the clock."""
        while True:
            self._follow()
            await asyncio.sleep(POLL_S)

    def _follow(self) -> None:
        if self._is_stale():
            return
        self._pending.refresh()
        if self._followed is None:
            self._journal.reconcile(merged_quotas)
        if self._is_restored:
            self._write(completed_studies)
        if self._has_gap or self._is_restored:
            self._write(missed_withdrawals)
            self._write(missed_counts)
            self._write(missed_pins)
        time_ms = ending_time_ms(self._pending, self._clock.now().wall_ms)
        grants = self._grants.due(self._journal.read(), self._pending.stored, time_ms)
        if self._is_restored:
            grants = None
        if grants is None or grants or self._followed != self._pending.revision:
            self._followed = self._pending.revision
            settled_ms = self._started_ms if self._is_restored else head(self._pending).time_ms - VALID_MS
            self.record_results()
            self._write(partial(ended, settled_ms=settled_ms, grants=grants))
        if self._is_restored:
            self._journal.reconcile(restore_stops)
            # A used slot can be sent again for free, so an intact journal takes none from the ledger.
            self._write(missed_releases)
            self._write(missed_keys)
            self._known_ms = head(self._pending).time_ms
        if self._is_restored or not (self._has_counted or has_running_work(self._pending, self._org)):
            self._write(missed_totals)
            self._has_counted = True
        self._has_gap = self._is_restored = False
        self._journal.reconcile(lapses)
        undecided = self._apply_rules(grants)
        # A forged record must not stop the daemon.
        with suppress(*MALFORMED):
            self._grants.settle([*undecided, *self._revoke_unserved(grants)])

    def record_results(self) -> None:
        """Record the results of the jobs that have ended. Raises `OSError`.

        They are from the committed state, because another round may close before a pending stop does.
        """
        if self._is_stale():
            return

        def decide(journal: Journal) -> Iterable[Entry]:
            shown = Shown(self._org, self._pending.committed, journal)
            if self._is_restored:
                return ended_results(shown, has_missed_work=True)
            return ended_results(shown, has_missed_work=False, among=self._awaited.permits(journal))

        self._journal.reconcile(decide)

    def _apply_rules(self, among: Collection[Digest] | None) -> list[Digest]:
        """Returns the grants that had no decision. A rule may allow them later, because it can read the clock."""
        journal = self._journal.read()
        if not journal.permits(Kind.RULE, stopped=True):
            return []
        undecided = []
        for basis in Shown(self._org, self._pending, journal).granted_requests(among):
            if journal.history(Name.of(Kind.GRANT, basis.id)):
                continue
            undecided.append(basis.id)
            try:
                latest = self._vault().records.version(basis.data.partition("/")[2])
            except VaultError:
                continue
            if latest.extras is None or any(data == basis.data for _, data in unscoped(journal)):
                continue  # The rule must not decline a request while the daemon is still upgrading it.
            now_ms = self._clock.now().wall_ms
            self._write(partial(granted_by_rule, basis=basis, latest=latest, now_ms=now_ms))
            self._write(partial(declined, basis=basis, known_ms=self._known_ms, now_ms=now_ms))
        return undecided

    def _revoke_unserved(self, among: Collection[Digest] | None) -> list[Digest]:
        """Returns the grants that the ledger still showed as valid."""
        if among is not None and not among:
            return []
        shown = Shown(self._org, self._pending, self._journal.read())
        unrevoked = []
        for id_, withdrawal in list(revocations(shown, self._clock.now().wall_ms, among)):
            unrevoked.append(id_)
            if withdrawal is not None and self._pending.is_valid(withdrawal):
                self._pending.add(withdrawal)
                log.warning("revoking a grant that this member does not serve", what=withdrawal.title)
        return unrevoked

    def _ruled_fetch(self, key: bytes, fetch: Fetched, shown: Shown) -> Iterable[Entry]:
        now_ms = self._clock.now().wall_ms
        return extended_by_rule(shown, fetch.basis, fetch.version, fetch_id(key), now_ms)

    def _write(self, entries_for: Callable[[Shown], Iterable[Entry]]) -> None:
        self._journal.reconcile(
            lambda journal: entries_for(Shown(self._org, self._pending, journal, self._vault().records))
        )


def _counted_fetch(key: bytes, fetch: Fetched, shown: Shown) -> Iterable[Entry]:
    """A replica may serve it, so that the owner sees no request."""
    grant = shown.journal.last(Name.of(Kind.GRANT, fetch.basis))
    if grant is None:
        return ()
    return counted(shown.journal, FETCHES, fetch_id(key), decode(access.Basis, grant.terms))
