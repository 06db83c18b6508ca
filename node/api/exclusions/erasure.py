"""Deletes the versions that opt-outs have retired, and says which copies are out of reach."""

import shlex
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final

from node.api.data_results import Erased
from node.api.datasets.removal import delete, name_of, remove_command
from node.api.oversight.stopping import shown_to
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import descendants, lineage_of, retired_versions
from node.app.consent.lifecycle.key_holders import row_holders
from node.app.folder.settings import Folder
from node.common.units import counted
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault, Version
from node.ledger.contracts import replicas, sharing
from node.ledger.contracts.contract import view

_OUTSIDE: Final = (
    "Backups from before the erasure, your original and extracted files, and the models, results and outputs of jobs "
    "and studies are not changed. The vault keeps the excluded ids, encrypted, to apply them to later versions."
)


async def erase(session: Session, name: str | None) -> Erased:
    """See `Data.erase`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    lineage = lineage_of(folder)
    retired = await run_in_thread(lambda: retired_versions(folder, vault))
    stored, damages = await run_in_thread(vault.look)
    excluded = {vault.full_name(each) for each in vault.exclusions.all()}
    scope = excluded if name is None else _scope(session, vault, lineage, name, excluded)
    versions = [version for version, cause in retired if scope & {version.data, vault.full_name(cause)}]
    affected = (scope & excluded) | {version.data for version in versions}

    only_copies = _only_copies(lineage, stored, versions)
    kept = [_only_copy_note(session, version) for version in only_copies]
    for damage in (damage for damage in damages if damage.data in affected):
        kept.append(
            f"Version {damage.number} of {name_of(session, damage)} is damaged, and may have excluded persons. To "
            f"delete it, run: {remove_command(session, damage)}"
        )
    versions = [version for version in versions if version not in only_copies]
    if versions:
        notes = tuple(f"This deletes version {each.number} of {name_of(session, each)}." for each in versions)
        words = f"Erase {counted(len(versions), 'retired version')}? This cannot be undone."
        session.confirm(Question(words=words, notes=notes))

    # The opt-out has already ended or paused their uses.
    removed = [replace(await delete(session, vault, version), ended=()) for version in versions]
    for each in (each for each in removed if each.strays.fault):
        kept.append(
            f"Could not delete the chunks of version {each.version} of {each.name}: {each.strays.fault}. To retry, "
            "run: lepton data verify"
        )
    unreachable = await run_in_thread(lambda: tuple(_unreachable(session, affected)))
    return Erased(tuple(removed), tuple(kept), unreachable)


def erasure_advice(session: Session, vault: Vault, names: Collection[str]) -> Iterator[str]:
    """How to erase what an opt-out from these data sets has retired. A source's command covers its descendants."""
    folder = Folder(session.folder)
    causes = {cause for _, cause in retired_versions(folder, vault)}
    derived = descendants(folder, [vault.full_name(name) for name in names])
    for name in (name for name in names if name not in derived):
        if causes & {name, *descendants(folder, [vault.full_name(name)])}:
            yield f"to delete the versions that still have these persons, run: lepton data erase {shlex.quote(name)}"


def _scope(session: Session, vault: Vault, lineage: Lineage, name: str, excluded: Collection[str]) -> set[str]:
    """A data set and its descendants. Raises `VaultError` for an unknown name."""
    data = session.full_name(name)
    if data not in excluded:
        records, short_name = vault.records_of(name)
        records.version(short_name)
    return {data, *lineage.descendants([data])}


def _only_copies(lineage: Lineage, stored: Collection[Version], retired: Collection[Version]) -> list[Version]:
    """The retired versions that nothing has replaced, and that cannot be fetched or derived again."""
    latest = {}
    for version in sorted(stored, key=lambda version: version.number):
        if version.received is None and version.copy_of is None and not lineage.ancestors(version.data):
            latest[version.data] = version
    return [version for version in latest.values() if version in retired]


def _only_copy_note(session: Session, version: Version) -> str:
    return (
        f"Version {version.number} of {version.name} has excluded persons, but no later version has its other rows. "
        f"Exclude the persons from {version.name} and repeat this, or delete all its rows with: "
        f"{remove_command(session, version)}"
    )


def _unreachable(session: Session, data_sets: Collection[str]) -> Iterator[str]:
    """It includes the replicas of versions that were deleted earlier."""
    with shown_to(session) as shown:
        for data in sorted(data_sets):
            owner, _, name = data.partition("/")
            if owner != shown.org:
                continue
            for version in sharing.versions(view(shown.state, sharing.NAME), data):
                if shown.journal.lineage.retired_by(version.commitment) is None:
                    continue
                for holder, _ in replicas.copies(view(shown.state, replicas.NAME), data, version.number):
                    yield (
                        f"{holder} still has an encrypted replica of version {version.number} of {name}. To have it "
                        f"deleted, run: lepton data release {shlex.quote(name)} --at {holder} "
                        f"--version {version.number}"
                    )
            for org in row_holders(shown, data).get(data, ()):
                yield f"{org} may have fetched {name} before the opt-out. Ask it to delete that copy."
    if data_sets:
        yield _OUTSIDE
