"""Inspects the versions in the vault: their metadata, damage, orphaned chunks and replicas."""

from collections.abc import Collection
from contextlib import closing
from typing import Any

from node.api.session import Session, run_in_thread
from node.app.consent.datasets.lost_data import LostData, lost_data
from node.app.consent.datasets.outdated import Derivations, derivations_of
from node.app.consent.datasets.status import require_readable
from node.app.consent.entries.shown import ReplicaTerms
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.codec import decode
from node.base.types import OrgId
from node.core.permits import Kind, Name
from node.edge.storage import SqliteReader
from node.edge.vault import (
    Busy,
    Damage,
    OrphanCleanup,
    Vault,
    Version,
    VersionDamaged,
)
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


def find_corruption(vault: Vault, name: str, version: int | None) -> Damage | None:
    """Return the error in the selected version's metadata, or None if it is intact."""
    records, short_name = vault.records_of(name)
    versions, damages = records.look(short_name)
    numbers = [entry.order[0] for entry in versions] + [entry.number for entry in damages]
    wanted = version or max(numbers, default=0)
    return next((damage for damage in damages if damage.number == wanted), None)


def scan_versions(vault: Vault, name: str | None) -> tuple[list[Version], list[Damage]]:
    """Return the intact and the damaged versions of one data set, or of the whole vault."""
    if name is None:
        return vault.look()
    records, short_name = vault.records_of(name)
    versions, damages = records.look(short_name)
    return (versions, damages) if versions or damages else ([records.version(short_name)], [])


def read_lost(session: Session, name: str | None) -> list[LostData]:
    """The registered data sets that the vault lacks; only `name`, if it is given. Blocks."""
    folder, org = Folder(session.folder), session.settings.org_id
    if not folder.ledger.exists():
        return []
    with closing(SqliteReader(folder.ledger, frozen=True)) as state:
        return [one for one in lost_data(folder, org, state) if name in (None, one.name, f"{org}/{one.name}")]


def delete_orphans(vault: Vault) -> list[OrphanCleanup]:
    """Delete the orphaned chunks of interrupted commands. Does nothing while another command is adding data."""
    try:
        return [orphans for orphans in vault.sweep() if orphans.deleted or orphans.fault]
    except Busy, VersionDamaged:
        # With corrupt metadata, we can't tell which chunks are still referenced.
        return []


def trail_fields(version: Version) -> dict[str, Any]:
    """What identifies a version in the audit trail."""
    return {"data": version.data, "version": version.number, "fingerprint": version.root}


def public_metadata(version: Version) -> dict[str, Any]:
    """Return the metadata that all members can see."""
    return {
        "name": version.name,
        "version": version.number,
        "kind": version.kind,
        "label": version.label,
        "purpose": version.purpose,
        "plain_bytes": version.plain_bytes,
        "chunks": len(version.digests),
        "fingerprint": version.root.hex(),
        "columns": [{"name": column.name, "type": column.type} for column in version.columns],
    }


def permitted_holders(session: Session, version: Version) -> set[OrgId]:
    """The holders of a version's replicas that this member's own journal permits. The ledger can only remove names."""
    journal = journal_of(Folder(session.folder)).read()
    holders = set()
    for replica in read_replicas(session, version):
        permit = journal.permit(Name.of(Kind.REPLICA, version.data, replica["version"], replica["holder"]))
        is_permitted = permit is not None and decode(ReplicaTerms, permit.terms).fingerprint == version.root
        if is_permitted and replica["state"] != "dropped":
            holders.add(OrgId(replica["holder"]))
    return holders


def read_replicas(session: Session, version: Version) -> list[dict[str, Any]]:
    """Read a version's replicas directly from the ledger file, so that the daemon needn't be running."""
    # Imported lazily: the package loads every ledger query.
    from node.app.daemon.queries.sharing import read_copies

    folder = Folder(session.folder)
    if version.received is not None or not folder.ledger.exists():
        return []
    reader = SqliteReader(folder.ledger, frozen=True)
    try:
        registered = sharing.versions(view(reader, sharing.NAME), version.data)
        numbers = [entry.number for entry in registered if entry.commitment == version.root]
        return [
            {**replica, "version": number}
            for number in numbers
            for replica in read_copies(reader, version.data, number)
        ]
    finally:
        reader.close()


def read_derivations(session: Session, *, asks_again: bool = False) -> Derivations:
    """This member's derived data sets and fetched copies. `asks_again` is that of `stale_copies`. Blocks."""
    return derivations_of(Folder(session.folder), session.settings.org_id, asks_again=asks_again)


def outdated_findings(session: Session, data_sets: Collection[str]) -> list[str]:
    """What stops a new use of these data sets, as `owner/name`, because they are out of date. Blocks."""
    derivations = read_derivations(session)
    return [finding for data in data_sets for finding in derivations.findings(data)]


async def check_before_reading(
    session: Session, version: Version, *, shows_rows: bool = True, is_named: bool = False
) -> None:
    """Raise `VaultError` unless a command may read this version, and `FindingError` if its data set is out of date.

    If the version `is_named` by its number, the caller does not expect the current rows.
    """
    require_readable(Folder(session.folder), session.settings.org_id, version, shows_rows=shows_rows)
    if is_named:
        return
    for finding in await run_in_thread(lambda: outdated_findings(session, [version.data])):
        session.report(finding)


async def warn_of_outdated(session: Session, sources: Collection[str] | None) -> None:
    """Say which descendants of these data sets are out of date. Without `sources`, name all that are."""

    def warnings() -> list[str]:
        derivations = read_derivations(session)
        outdated = derivations.outdated()
        if sources is not None:
            derived = derivations.lineage.descendants([session.full_name(name) for name in sources])
            outdated = [data for data in outdated if data in derived]
        return derivations.notices(outdated)

    for warning in await run_in_thread(warnings):
        session.say(warning)
