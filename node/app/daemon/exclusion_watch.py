"""Compares the vault with the ledger, the journal and the audit trail, so that a restore cannot undo an opt-out."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import structlog

from node.app.consent.datasets.lost_exclusions import (
    RecordedExclusion,
    TrailReader,
    check_ledger,
    check_trail,
    with_journal,
)
from node.app.folder.settings import Folder
from node.app.folder.vaults import latest_record
from node.base.names import is_data_name
from node.base.ports import StateReader, Writes
from node.base.types import Digest, Height, OrgId
from node.edge.vault import Vault
from node.edge.vault.exclusions import has_exclusions, retired_by
from node.engine.capability import Capability
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

POLL_S: Final = 2.0

log = structlog.get_logger()


class ExclusionWatch(Capability):
    """Records pauses in the vault, where every use of data looks for them."""

    def __init__(self, org: OrgId, folder: Folder, state: StateReader, vault: Callable[[], Vault]) -> None:
        """Makes the first comparison, so that it precedes any use. Blocks, and raises `OSError`."""
        self._org = org
        self._state = state
        self._vault = vault
        self._pauses = vault().pauses
        self._trail = TrailReader(folder)
        self._recorded: list[RecordedExclusion] = []
        self._trail_error = ""
        self._folder = folder
        self._latest: dict[str, Digest] = {}
        """The fingerprint of each data set's latest version on the ledger."""
        self._check_trail()
        self.on_block(Height(0), None)

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Compares at once, because the next block may end a restored member's pause of all data."""
        book = view(self._state, sharing.NAME)
        prefix = f"data/{self._org}/"
        if writes is None:
            names = [key.removeprefix(prefix) for key, _ in book.scan(prefix)]
        else:
            start = f"{sharing.NAME}/{prefix}".encode()
            names = [key.removeprefix(start).decode() for key, _ in writes.state if key.startswith(start)]
        # The names become paths, and a forged ledger can have any key.
        for name in filter(is_data_name, names):
            registered = list(sharing.versions(book, f"{self._org}/{name}"))
            if registered:
                self._latest[name] = max(registered, key=lambda entry: entry.number).commitment
            if len(registered) > 1:
                check_ledger(self._vault(), name, registered)

    async def run(self) -> None:
        """Polls, because an operator may copy the trail back while the daemon runs."""
        while True:
            await asyncio.sleep(POLL_S)
            await asyncio.to_thread(self._check_trail)

    def status(self) -> Mapping[str, Any]:
        paused = {name: why for name in self._pauses.names() if (why := self._pauses.why_paused(name))}
        latest = self._latest if has_exclusions(self._folder.vault) else {}
        outdated = [name for name, root in latest.items() if retired_by(self._folder.vault, root) == name]
        unregistered = [name for name in outdated if self._is_registrable(name)]
        return {"paused_data": paused, "unregistered_data": unregistered}

    def _is_registrable(self, name: str) -> bool:
        """Whether repeating the exclusion would register the vault's latest version. The inbox lists a paused one."""
        latest = latest_record(self._folder, self._org, f"{self._org}/{name}")
        if latest is None or latest.copy_of is not None or retired_by(self._folder.vault, latest.root):
            return False
        registered = sharing.versions(view(self._state, sharing.NAME), latest.data)
        return all(entry.commitment != latest.root for entry in registered)

    def _check_trail(self) -> None:
        try:
            recorded = self._trail.read()
        except OSError as error:
            # A broken trail must not end the daemon, which also delivers withdrawals.
            if str(error) != self._trail_error:
                log.warning("cannot compare the vault's exclusions with the audit trail", reason=str(error))
            self._trail_error = str(error)
            recorded = []
        # Nothing leaves while the journal is unreadable.
        with suppress(OSError):
            recorded = with_journal(self._folder, recorded)
        if recorded != self._recorded:
            check_trail(self._vault(), recorded)
            self._recorded = recorded
