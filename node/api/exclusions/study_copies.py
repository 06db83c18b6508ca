"""Copies the earlier versions that studies use, without the excluded persons, so that the studies can resume.

The caller holds `vault.exclusions.locked`. Functions block.
"""

import time
from collections.abc import Iterator
from contextlib import closing

from node.api.exclusions.filtering import find_excluded, stored_content, stored_table, without_excluded
from node.app.consent.datasets.successors import data_set_of, source_of, successor_of
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.folder.selections import fingerprint_of
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.types import Digest, OrgId
from node.edge.storage import SqliteReader
from node.edge.vault import Content, Vault, VaultError, Version
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState


def add_study_copies(vault: Vault, folder: Folder, org: OrgId, name: str) -> list[str]:
    """Add the copies that the paused studies of a data set lack. Returns notes, which also report failures."""
    notes = []
    for study, approved in list(_open_approvals(folder, org)):
        id_ = study.hex()[:8]
        try:
            if (source := _version_to_copy(vault, folder, name, study, approved)) is not None:
                copy = add_study_copy(vault, folder, source)
                notes.append(
                    f"version {copy.number} of {name} has the remaining rows of study {id_}. It is never the latest"
                )
        except (ExplainedError, LearnerError, OSError) as error:
            notes.append(
                Message.warning(
                    "study-cannot-resume",
                    "study {study} cannot resume: {reason}. Repeat this command, or amend the study",
                    study=id_,
                    reason=error,
                )
            )
    return notes


def add_study_copy(vault: Vault, folder: Folder, source: Version) -> Version:
    """Copy a version without the excluded persons. Raises `TableError`, `VaultError` and `OSError`."""

    def add(content: Content) -> Version:
        return vault.add(
            content,
            source.name,
            label=source.label,
            purpose=source.purpose,
            now_ms=time.time_ns() // 1_000_000,
            place=source.place,
            copy_of=source.copy_of or source.root,
        )

    stopped_by = vault.exclusions.retired_by(source.root)
    if source.name in vault.derived and stopped_by not in (None, source.name):
        raise VaultError(f"it may have persons who were excluded from {stopped_by} but cannot be found in it")
    exclusions = vault.exclusions.read(source.name)
    table = stored_table(vault, source)
    if lists := exclusions.unapplied(source.root):
        matches = find_excluded(table, lists, exclusions)
        if matches.found:
            with without_excluded(vault, folder, source.name, table, matches) as addition:
                return addition.add(add)
    identity = (source.plain_bytes, table.sha256())
    for other, record in vault.exclusions.all().items():
        if identity in record.retired:
            raise VaultError(f"it has persons who were excluded from {other}, so exclude them from {source.name} too")
    # An exclusion also retires the earlier versions that have none of its persons.
    with vault.inspect(source) as file:
        return add(stored_content(table, file))


def _open_approvals(folder: Folder, org: OrgId) -> Iterator[tuple[Digest, Digest]]:
    """The id of each open study that this member has approved, and the approval's commitment."""
    if not folder.ledger.exists():
        return
    with closing(SqliteReader(folder.ledger, frozen=True)) as state:
        for study in studies.studies_of(view(state, studies.CONTRACT), org):
            approval = study.approval_of(org)
            if approval is not None and study.state in (StudyState.PROPOSED, StudyState.ACTIVE):
                yield study.id, approval.data


def _version_to_copy(vault: Vault, folder: Folder, name: str, study: Digest, approved: Digest) -> Version | None:
    selection = read_selection(folder, study, approved)
    if selection is None or not vault.exclusions.retired_by(fingerprint_of(selection) or approved):
        return None
    table = StudyRecords(folder, vault.sealer).choices(study, approved).sha256
    if data_set_of(vault, selection, table) != name or successor_of(vault, name, table) is not None:
        return None
    return source_of(vault, name, table)
