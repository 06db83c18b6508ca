"""Finds damaged files for `lepton doctor`, which cannot wait for a large store unless it is told to."""

import math
from dataclasses import replace

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.registry import LARGE_STORES, SMALL_STORES
from node.app.admin.doctor.scan import Scan, parts_of
from node.app.admin.doctor.snapshot import Snapshot
from node.app.admin.doctor.storage import divergence
from node.app.admin.integrity.stores import Stores
from node.app.folder.settings import Folder, SettingsError
from node.app.folder.vaults import open_vault
from node.base.types import OrgId
from node.edge.storage import FileError
from node.edge.vault import Vault

STORE_S_MAX = 3.0


def with_damage(snapshot: Snapshot, folder: Folder, *, is_full: bool) -> Snapshot:
    """Verify the stores, and add what only the daemon could find. Blocks."""
    # In a newer release's folder, a file that cannot be read is no sign of damage.
    if snapshot.folder.newer:
        return snapshot
    folder = Folder(folder.root.absolute())
    vault = _open_vault(folder)
    loaded = () if snapshot.daemon is None else snapshot.daemon.key_files
    stores = Stores(folder, OrgId(snapshot.org), vault, loaded)
    scan = Scan()
    scan.advance(parts_of(SMALL_STORES, stores))
    unfinished = []
    for store in LARGE_STORES:
        if not scan.advance(parts_of([store], stores), math.inf if is_full else STORE_S_MAX):
            unfinished.append(store.watches)
    # A command may have been writing one of the files.
    scan.recheck()
    is_vault_locked = vault is None and folder.vault.exists()
    unverified = [*unfinished, "vault", "copies"] if is_vault_locked else unfinished
    damage = {finding.says: finding for finding in (*_reported(snapshot, unverified), *scan.findings())}
    return replace(
        snapshot,
        damage=tuple(damage.values()),
        unfinished=tuple(unfinished),
        is_vault_locked=is_vault_locked,
        journal_error=next((finding.says for finding in damage.values() if finding.area == "permits"), None),
    )


def _open_vault(folder: Folder) -> Vault | None:
    """None if that needs a prompt, or a key is damaged."""
    try:
        return open_vault(folder.root, None) if folder.vault.exists() else None
    except FileError, SettingsError, OSError:
        return None


def _reported(snapshot: Snapshot, areas: list[str]) -> list[Finding]:
    """What the daemon's scrub has found in these areas."""
    if snapshot.daemon is None:
        return []
    known = {finding.says for finding in divergence(snapshot)}
    return [
        Finding(finding["area"], Severity.PROBLEM, finding["says"], finding["advice"])
        for finding in snapshot.daemon.findings
        if finding["area"] in areas and finding["says"] not in known
    ]
