"""Pauses the derived versions in which an exclusion cannot find the persons, and their copies. Functions block."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from node.api.datasets.uses import Use
from node.api.exclusions.steps import Exclusion, end_uses, registered_versions, uses_of_all
from node.api.session import Session
from node.app.consent.datasets.exclusions import copies_of, identities_of
from node.app.consent.datasets.lineage import lineage_of, record_exclusion
from node.app.consent.datasets.replaced import unreplaced_versions
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Vault
from node.edge.vault.originals import Identity


@dataclass(frozen=True, slots=True)
class StoppedVersions:
    """What is to be retired."""

    reasons: Mapping[str, str]
    """For each data set of which all versions stop."""
    fingerprints: set[Digest]
    tables: set[Identity]
    uses: Sequence[Use]
    notes: Sequence[str]


def plan_stop(
    session: Session,
    vault: Vault,
    reasons: Mapping[str, str],
    versions: Mapping[Digest, str],
    searched: Mapping[str, Exclusion],
) -> StoppedVersions:
    """For these `versions`, and the data sets in `reasons`. The `searched` ones answer for their own copies."""
    folder = Folder(session.folder)
    history = vault.records.history()
    stopped = [each for each in history if each.name in reasons or each.root in versions]
    retired = {root for exclusion in searched.values() for root in exclusion.survey.retired}
    retired.update(copies_of(identities_of(vault, stopped), vault, folder))
    versions = {**_derived_from_copies(folder, vault, retired, {*searched, *reasons}), **versions}
    stopped = [each for each in history if each.name in reasons or each.root in versions]
    tables = identities_of(vault, stopped)
    fingerprints = set(copies_of(tables, vault, folder)) - {each.root for each in history if each.name in searched}
    fingerprints.update(each.root for each in stopped)
    for name in reasons:
        # After a restore, only a replica may have one.
        fingerprints.update(entry.commitment for entry in registered_versions(folder, vault.full_name(name)))
    notes = []
    for name in sorted({each.name for each in stopped}):
        for version in unreplaced_versions(folder, vault.records, name):
            if reason := reasons.get(name) or versions.get(version.root):
                notes.append(
                    Message.of(
                        "{name} {reason}, so its version {number} is paused",
                        name=name,
                        reason=reason,
                        number=version.number,
                    )
                )
    return StoppedVersions(reasons, fingerprints, tables, uses_of_all(session, vault, fingerprints), notes)


def enforce_stop(folder: Folder, vault: Vault, source: str, stop: StoppedVersions) -> None:
    """Call it after the exclusion from `source` was stored, under that data set's lock."""
    record = vault.exclusions.read(source)
    vault.exclusions.keep(source, replace(record, unsearched=record.unsearched | stop.tables))
    record_exclusion(folder, vault, source, stop.fingerprints)
    end_uses(folder, stop.uses)


def _derived_from_copies(
    folder: Folder, vault: Vault, retired: Collection[Digest], covered: Collection[str]
) -> dict[Digest, str]:
    """The usable versions that have rows of a retired copy from which the persons cannot be excluded."""
    lineage = lineage_of(folder)
    copies = {each.root: each.name for each in vault.records.history() if each.name not in covered}
    versions = {}
    for version in vault.look()[0]:
        if version.received is not None or version.name in covered or vault.exclusions.retired_by(version.root):
            continue
        for ancestor in lineage.ancestors_at(version.data, version.copy_of or version.root):
            if ancestor.root in retired and ancestor.root in copies:
                versions[version.root] = Message.of("is derived from the copy {name}", name=copies[ancestor.root])
    return versions
