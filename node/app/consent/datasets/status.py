"""The status of a version of a data set. Every exit, every local reader and `permit list` get it here.

See docs/internals/permits.md. Nothing here needs a key. Functions block, and raise `OSError`.
"""

import enum
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from node.app.consent.datasets.lineage import lineage_of, retiring_data_set
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.commitments import FileCommitment
from node.app.folder.selections import SelectedDataSet, Selection
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import has_blocks, stored_ledger
from node.app.folder.vaults import latest_record, write_private
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.lineage import Ancestor
from node.core.permits.status import USABLE, Condition, DataStatus, any_of
from node.edge.vault import VaultError, Version
from node.edge.vault.derivations import DerivedMarks
from node.edge.vault.exclusions import has_exclusions
from node.edge.vault.pauses import Pauses
from node.edge.vault.records import Records
from node.ledger.contracts import access, privacy, sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.memory import MemoryState
from node.ledger.state import Readable
from node.ledger.system import later_ms


class Action(enum.Enum):
    """What is done with the rows. It decides what their sources forbid."""

    KEEP = enum.auto()
    """They stay encrypted, in a replica or a further derived data set."""
    READ = enum.auto()
    """This member's people read them on the server. Budgets don't bind them."""
    ANALYZE = enum.auto()
    """A job or study."""
    SHARE = enum.auto()
    """A fetch, task or linkage."""


@dataclass(frozen=True, slots=True)
class Statuses:
    """Each answer reflects the member's folder at that moment. Data sets are named `owner/name`.

    The daemon calls it on its event loop, like every reader of its ledger.
    """

    folder: Folder
    org: OrgId
    state: Readable
    now_ms: Callable[[], int] = field(default=lambda: time.time_ns() // 1_000_000)
    _records: dict[tuple[str, Digest], Path] = field(default_factory=dict, init=False)
    """The vault's record of each version that was found. The gate asks before every chunk."""
    _searched: dict[str, set[str]] = field(default_factory=dict, init=False)
    """The files of each data set when all its records were last read, so that a deleted version costs no search."""

    def of_version(self, data: str, root: Digest | None, action: Action, purpose: str | None = None) -> DataStatus:
        """Without a fingerprint, it is the status that all versions have in common."""
        if root is not None and (name := retiring_data_set(self.folder, root)):
            return retired(f"that version of {data}", name)
        ancestors = lineage_of(self.folder).origins(data)
        # A restore may have lost the version too, and that must not end its uses for good.
        if reason := next(self._pauses(data, ancestors), None):
            return DataStatus(Condition.PAUSED, reason)
        if root is not None and not self._is_stored(data, root):
            return DataStatus(Condition.DELETED, f"that version of {data} is not in the vault: it was deleted or lost")
        if reason := next(self._objections(data, ancestors, action, purpose), None):
            return DataStatus(Condition.FORBIDDEN, reason)
        return USABLE

    def of_selection(self, selection: Selection, action: Action, purpose: str | None = None) -> DataStatus:
        """That of an approved version or file."""
        if not isinstance(selection, FileCommitment):
            return self.of_version(selection.data, selection.root, action, purpose)
        name = retiring_data_set(self.folder, selection.commitment)
        return USABLE if name is None else retired(selection.path, name)

    def of_registered(self, data: str, number: int, action: Action) -> DataStatus:
        """That of the version which has this number on the ledger."""
        version = sharing.version(view(self.state, sharing.NAME), data, number)
        return self.of_version(data, None if version is None else version.commitment, action)

    def of_latest(self, data: str, action: Action) -> DataStatus:
        """That of the latest version in the vault. Without one, it says what became of them."""
        if (stored := latest_record(self.folder, self.org, data)) is not None:
            return self.of_version(data, stored.root, action)
        return self.of_data_set(data)

    def of_data_set(self, data: str) -> DataStatus:
        """Whether any of its registered versions can be shared."""
        versions = list(sharing.versions(view(self.state, sharing.NAME), data))
        # Only a vault's versions have a description.
        roots = [version.commitment for version in reversed(versions) if version.description is not None]
        if not roots:
            return self.of_version(data, None, Action.SHARE)
        return any_of(self.of_version(data, root, Action.SHARE) for root in roots)

    def has_budget(self, data: str) -> bool:
        """The journal has this member's own budgets, whatever the ledger shows."""
        return journal_of(self.folder).read().budget(data) is not None or privacy.budget(self.state, data) is not None

    def _is_stored(self, data: str, root: Digest) -> bool:
        if (record := self._records.get((data, root))) is not None and record.exists():
            return True
        if (owner := data_owner(data)) is None:
            return False
        records = Records(self.folder.vault, owner, write_private, is_received=owner != self.org)
        name = data.partition("/")[2]
        files = records.file_names(name)
        if self._searched.get(data) == files:
            return False
        versions, damages = records.look(name)
        self._records.update({(data, version.root): records.record_path(version) for version in versions})
        if not damages:
            self._searched[data] = files
        return any(version.root == root for version in versions)

    def _pauses(self, data: str, ancestors: tuple[Ancestor, ...]) -> Iterator[str]:
        if not has_exclusions(self.folder.vault):
            return
        pauses = Pauses(self.folder.vault, write_private)
        for source in dict.fromkeys([data, *(ancestor.data for ancestor in ancestors)]):
            owner, _, name = source.partition("/")
            if owner == self.org and (reason := pauses.why_paused(name)):
                yield reason if source == data else f"{data} is derived from {name}, and {reason}"

    def _objections(
        self, data: str, ancestors: tuple[Ancestor, ...], action: Action, purpose: str | None
    ) -> Iterator[str]:
        owner, _, name = data.partition("/")
        if not ancestors and owner == self.org and name in DerivedMarks(self.folder.vault, write_private):
            yield (
                f"{data} is derived, but the journal has lost its sources, so their opt-outs cannot reach it. Derive "
                "it again under another name"
            )
        if action is Action.KEEP:
            return
        for ancestor in ancestors:
            origin = f"{data} is derived from {ancestor.data}"
            if action is not Action.READ and self.has_budget(ancestor.data):
                yield f"{origin}, which has a privacy budget that it would bypass"
            if ancestor.grant is None:
                continue
            if action is Action.SHARE:
                yield f"{origin}, which is another member's, so it cannot be shared or used by tasks"
            for limit in self._grant_limits(ancestor.data, ancestor.grant, action, purpose):
                yield f"{origin}, whose grant does not cover this: {limit}"

    def _grant_limits(self, data: str, id_: Digest, action: Action, purpose: str | None) -> Iterator[str]:
        if not has_blocks(self.state):
            yield "This member's ledger has not caught up."
            return
        operation = Operation.TRAIN if action is Action.ANALYZE else Operation.DOWNLOAD
        time_ms = later_ms(self.state, self.now_ms())
        if reason := access.why_not_usable(self.state, id_, self.org, data, operation, time_ms=time_ms):
            yield reason
        grant = access.basis(self.state, id_)
        if grant is not None and purpose is not None and grant.purpose not in ("", purpose):
            yield f"It is for the purpose {grant.purpose}."


def retired(what: str, name: str) -> DataStatus:
    """The status of something that the exclusions of a data set rule out."""
    return DataStatus(Condition.RETIRED, f"{what} is no longer used, because persons were excluded from {name}")


def local_status(folder: Folder, org: OrgId, selection: Selection, action: Action = Action.READ) -> DataStatus:
    """For a command on the server."""
    if isinstance(selection, FileCommitment) or not lineage_of(folder).origins(selection.data):
        # Only sources need the ledger, and a member must get at its own data even if that is damaged.
        return Statuses(folder, org, MemoryState()).of_selection(selection, action)
    with stored_ledger(folder) as state:
        return Statuses(folder, org, state).of_selection(selection, action)


def require_readable(folder: Folder, org: OrgId, version: Version) -> None:
    """Raise `VaultError` unless a command on the server may read this version's rows."""
    status = local_status(folder, org, SelectedDataSet(version.data, version.number, version.root))
    if not status.is_usable:
        raise VaultError(f"cannot read version {version.number} of {version.name}: {status.reason}")
