"""Resolves the data that an operator names in an approval: a file in the member's folder, or a data set."""

import asyncio
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from node.app.consent.datasets.exclusions import is_rewritten
from node.app.consent.datasets.fetched import covers, grants_for_data
from node.app.consent.datasets.file_status import versions_in
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.outdated import Derivations, stale_copies
from node.app.consent.datasets.status import Action, Statuses
from node.app.consent.datasets.stored_tables import with_stored_encoding
from node.app.consent.entries.purposes import purpose_findings
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.commitments import FileCommitment
from node.app.folder.data_links import OUTPUT_AS_DATA, folder_in, is_output, relative_name
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder, SettingsError
from node.app.folder.settings_file import fallback_encoding
from node.base.findings.acceptance import stop_message
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.read_hints import ALL_ROWS, VISIBLE_ROWS, cell_choice, selection_needs_workbook, with_fallback
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.lineage import Ancestor
from node.edge.rpc import OperatorRefusal
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.sources import WORKBOOK, kind_by_name
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Used, why_not_used
from node.ledger.messages import refusal_message
from node.ledger.system import head


def split_version(data: str) -> tuple[str, int | None]:
    """The name and the number in `NAME@NUMBER`; without a number, None."""
    if (match := re.fullmatch(r"(.+)@([0-9]{1,18})", data)) is None:
        return data, None
    return match[1], int(match[2])


def _is_later(other: Version, version: Version) -> bool:
    """A version that was restored from a replica can have a higher number, but keeps the time when it was added."""
    return other.order > version.order and (version.copy_of is not None or other.added_ms > version.added_ms)


class DataChooser:
    """Methods raise `OperatorRefusal`."""

    def __init__(self, org: OrgId, folder: Folder, state: StateReader, vault: Callable[[], Vault]) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._vault = vault

    def name(self, data: str) -> str:
        """The name under which an approval records a file or folder in the member's folder."""
        self.file(data)
        return relative_name(self._folder.root, data)

    def file(self, data: str) -> Path:
        """The path of a file or folder in the member's folder."""
        root = self._folder.root.resolve()
        if is_output(root, data):
            raise OperatorRefusal(OUTPUT_AS_DATA.format(data))
        if (folder := folder_in(root, data)) is not None:
            return folder
        path = (root / data).resolve()
        if not path.is_relative_to(root):
            raise OperatorRefusal(f"{data} is outside the member's folder, so the daemon won't open it; copy it there")
        if not path.is_file():
            raise OperatorRefusal(
                Message.of("there is no file {data} in the member's folder; for a data set, use {--dataset}", data=data)
            )
        # A link keeps its own name, as in training.
        return root / data

    def complete_hints(
        self, data: str | SelectedDataSet, read_as: tuple[str, ...], *, is_new_private: bool
    ) -> tuple[str, ...]:
        """An approval's hints, with the encoding. Refuses `visible-rows` for data that no longer marks its hidden rows.

        Blocking. One hidden row must not stop the approval of private work, so that takes a workbook's visible
        rows by default.
        """
        read_as = self._with_encoding(data, read_as)
        _, _, is_visible_only = cell_choice(read_as)
        if is_visible_only and not self._can_skip_hidden_rows(data):
            name = data if isinstance(data, str) else data.data
            raise OperatorRefusal(stop_message([Message(selection_needs_workbook(name))]))
        if is_new_private and {VISIBLE_ROWS, ALL_ROWS}.isdisjoint(read_as) and self._is_workbook(data):
            return (*read_as, VISIBLE_ROWS)
        return read_as

    def _with_encoding(self, data: str | SelectedDataSet, read_as: tuple[str, ...]) -> tuple[str, ...]:
        """The hints with the version's encoding, or else the member's, which the approval then keeps. Blocking."""
        try:
            if isinstance(data, SelectedDataSet):
                read_as = with_stored_encoding(self._vault(), data, read_as)
            return with_fallback(read_as, fallback_encoding(self._folder.root))
        except (SettingsError, VaultError) as error:
            raise OperatorRefusal(str(error)) from error

    def purpose_notes(self, data: FileCommitment | SelectedDataSet, purpose: str) -> list[str]:
        """The findings for a version, or for the versions of which a file is a copy. Blocking. Raises `OSError`."""
        vault = self._vault()
        shown = Shown(self._org, self._state, journal_of(self._folder).read(), vault.records)
        if isinstance(data, SelectedDataSet):
            versions = [version for version in shown.stored(data.data) if version.number == data.number]
        else:
            versions = versions_in(vault, self.file(data.path))
        return purpose_findings(shown, versions, purpose)

    def outdated_notes(self, data: str, *, is_approved: bool) -> list[str]:
        """The finding for a join or a copy that is out of date. A version that `is_approved` already may be kept."""
        if is_approved:
            return []
        stale = stale_copies(self._folder, self._org, self._state)
        return Derivations(self._folder, self._org, lineage_of(self._folder), stale).findings(data)

    def _is_workbook(self, data: str | SelectedDataSet) -> bool:
        if isinstance(data, str):
            return kind_by_name(data) == WORKBOOK
        records, name = self._vault().records_of(data.data)
        return records.version(name, data.number).kind == WORKBOOK

    def _can_skip_hidden_rows(self, data: str | SelectedDataSet) -> bool:
        if self._is_workbook(data):
            return True
        if isinstance(data, str):
            return False
        vault = self._vault()
        records, name = vault.records_of(data.data)
        version = records.version(name, data.number)
        if records is not vault.records or not is_rewritten(vault, version):
            return False
        # An exclusion has copied only the rows that it read.
        _, _, was_visible_only = cell_choice(vault.exclusions.read(name).read_as)
        return was_visible_only

    async def data_set(
        self, data: str, basis: bytes, purpose: str, number: int | None = None, members: Collection[OrgId] = ()
    ) -> tuple[SelectedDataSet, tuple[Used, ...]]:
        """A version of a data set in the vault, by default the latest, and what an approval with it declares.

        `members` are those whom the job or study serves.
        """
        if "@" in data:
            raise OperatorRefusal(f"cannot use {data}: only a study takes NAME@NUMBER. A job uses the latest version")
        registered = {
            entry.commitment: entry.number for entry in sharing.versions(view(self._state, sharing.NAME), data)
        }
        own = data_owner(data) == self._org
        if not registered and not own:
            raise OperatorRefusal(
                Message.of("the ledger has no data set {data}; to list them: {lepton data list}", data=data)
            )
        version = await asyncio.to_thread(self._local_version, data, registered, number)
        requested = Digest(basis) if basis else None
        status = Statuses(self._folder, self._org, self._state).of_version(data, version.root, Action.ANALYZE, purpose)
        if not status.is_usable:
            raise OperatorRefusal(Message.of("cannot use {data}: {reason}", data=data, reason=status.reason))
        ancestors = lineage_of(self._folder).fetched_at(data, version.copy_of or version.root)
        for ancestor in ancestors:
            if refusal := access.beneficiary_refusal(self._state, ancestor.grant, ancestor.data, members):
                template = "cannot use {data}, which is derived from {source}: {reason}"
                raise OperatorRefusal(Message.of(template, data=data, source=ancestor.data, reason=refusal.reason))
        used = self._fetched_sources(ancestors)
        if registered and not used:
            grant = None if own else self._find_grant(data, version, requested, purpose, members)
            used = (Used(data, registered[version.copy_of or version.root], grant),)
        return SelectedDataSet(data, version.number, version.root), used

    def _fetched_sources(self, ancestors: Sequence[Ancestor]) -> tuple[Used, ...]:
        """What an approval of derived data declares, so that the owners of its sources see the use of their grants."""
        used = {}
        for ancestor in ancestors:
            for entry in sharing.versions(view(self._state, sharing.NAME), ancestor.data):
                if entry.commitment == ancestor.root:
                    used[ancestor.data] = Used(ancestor.data, entry.number, ancestor.grant)
        return tuple(used[name] for name in sorted(used))

    def _local_version(self, data: str, registered: Mapping[Digest, int], number: int | None) -> Version:
        """The version with this number, or the latest. If any version is registered, only those count. Blocking."""
        try:
            records, name = self._vault().records_of(data)
            stored = records.versions(name)
        except VaultError as error:
            raise OperatorRefusal(str(error)) from error
        published = [version for version in stored if version.transaction is not None]
        if registered:
            stored = [version for version in stored if (version.copy_of or version.root) in registered]
        if not stored:
            command = (
                Message.command("data add")
                if data_owner(data) == self._org
                else Message.of("{lepton data fetch} {data}", data=data)
            )
            template = "this member's vault has no registered version of {data}; run: {command}"
            raise OperatorRefusal(Message.of(template, data=data, command=command))
        if not (stored := [version for version in stored if number in (None, version.number)]):
            template = "this member's vault has no registered version {number} of {data}"
            raise OperatorRefusal(Message.of(template, number=number, data=data))
        version = max(stored, key=lambda one: (registered.get(one.copy_of or one.root, 0), one.order))
        later = [other for other in published if _is_later(other, version)]
        if later and number is None and data_owner(data) == self._org:
            raise OperatorRefusal(
                Message.of(
                    "you have registered version {number} of {data}, but the ledger's latest is an earlier one. "
                    "Check that this member has caught up, and compare your ledger with those of members that you "
                    "trust",
                    number=later[-1].number,
                    data=data,
                )
            )
        try:
            self._vault().require_usable(version)
        except VaultError as error:
            raise OperatorRefusal(str(error)) from error
        return version

    def _find_grant(
        self, data: str, version: Version, requested: Digest | None, purpose: str, members: Collection[OrgId]
    ) -> Digest:
        """Find the grant that lets this member train on another member's data set for this purpose."""
        received = () if version.received is None else (version.received.basis,)
        granted = (basis.id for basis in grants_for_data(self._state, self._org, data))
        candidates: list[Digest] = [requested] if requested is not None else [*received, *granted]
        reasons = [self._denial_reason(Used(data, version.number, basis), purpose) for basis in candidates]
        refusal = None
        for basis, reason in zip(candidates, reasons, strict=True):
            if reason is not None:
                continue
            refusal = access.beneficiary_refusal(self._state, basis, data, members)
            if refusal is None:
                return basis
        if refusal is not None:
            raise OperatorRefusal(refusal.reason)
        reason = reasons[0] if reasons else "This member has no grant for it."
        raise OperatorRefusal(
            Message.of(
                "{reason} Ask its owner: {lepton data request} {data} --operation train --purpose {purpose}",
                reason=reason,
                data=data,
                purpose=shlex.quote(purpose),
            )
        )

    def _denial_reason(self, used: Used, purpose: str) -> str | None:
        refusal = why_not_used(self._state, (used,), self._org, purpose, time_ms=head(self._state).time_ms)
        if refusal is not None:
            return refusal_message("training", *refusal)
        if used.basis is not None and not covers(self._state, used.basis, used.version):
            return f"The grant does not cover version {used.version} of {used.data}."
        return None
