"""Gives scopes to the stored versions, grants and rules that lack them. Until then, the gate holds them back."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node.app.consent.datasets.inspection import inspect_version, uninspected
from node.app.consent.entries.imported_scopes import SCOPED_KINDS, imported_scopes, unscoped
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.consent.lifecycle.store import JournalFile
from node.base.ports import StateReader
from node.base.types import OrgId
from node.core.permits import Journal
from node.edge.vault import Vault, VaultError
from node.engine.capability import Capability

POLL_S: Final = 1.0
POLLS_PER_INSPECTION: Final = 60
"""A replica can bring back a version that was never inspected."""


@dataclass(eq=False)
class Scoping(Capability):
    """Polls, because a restored member gets its ledger later, and a storage may be unreachable."""

    org: OrgId
    state: StateReader
    journal: JournalFile
    vault: Callable[[], Vault]
    _scoped: tuple[Journal, int] | None = None
    """The journal, and its length, when no permit last lacked a scope."""

    async def run(self) -> None:
        while True:
            self._import_scopes()
            await asyncio.to_thread(self._inspect_versions)
            for _ in range(POLLS_PER_INSPECTION):
                await asyncio.sleep(POLL_S)
                self._import_scopes()

    def _import_scopes(self) -> None:
        with suppress(OSError, *MALFORMED):
            journal = self.journal.read()
            length = journal.length
            if self._may_lack_scopes(journal) and next(unscoped(journal), None) is not None:
                self.journal.reconcile(
                    lambda journal: imported_scopes(Shown(self.org, self.state, journal, self.vault().records))
                )
            else:
                self._scoped = journal, length

    def _may_lack_scopes(self, journal: Journal) -> bool:
        if self._scoped is None:
            return True
        earlier, length = self._scoped
        return journal is not earlier or any(name.kind in SCOPED_KINDS for name in journal.names_since(length))

    def _inspect_versions(self) -> None:
        with suppress(OSError):
            for version in uninspected(self.vault().records):
                # The self-check reports a version that cannot be read.
                with suppress(OSError, VaultError):
                    inspect_version(self.vault(), version)
