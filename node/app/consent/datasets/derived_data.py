"""What the budgets and grants of its sources forbid a derived data set. See docs/internals/data-sharing.md.

The reasons name no source, so they may be published. Functions raise `OSError`.
"""

import time
from dataclasses import dataclass
from typing import Final

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.vaults import write_private
from node.base.types import OrgId
from node.core.permits import Journal
from node.core.permits.lineage import Ancestor
from node.edge.vault import VaultError, Version
from node.edge.vault.derivations import DerivedMarks, has_derivations
from node.ledger.contracts import access, privacy, sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Used
from node.ledger.state import Readable
from node.ledger.system import later_ms

BUDGETED: Final = "the data set is derived from one that has a privacy budget, which it would bypass"
FETCHED: Final = "the data set is derived from another member's, so it cannot be shared or used by tasks"
_DAMAGED: Final = "the journal has lost the data set's sources; derive it again under another name"
_OUTSIDE_GRANT: Final = "the data set is derived from another member's, whose grant does not cover this: "


@dataclass(frozen=True, slots=True)
class Inheritance:
    """The rules for a member's data sets, as `owner/name`. One that is not derived has none."""

    folder: Folder
    org: OrgId
    state: Readable
    journal: Journal

    def why_not_used(self, data: str, purpose: str, time_ms: int) -> str | None:
        """Why a job or study with this purpose may not use the data set."""
        if (ancestors := self._ancestors(data)) is None:
            return _DAMAGED
        if any(self.has_budget(ancestor.data) for ancestor in ancestors):
            return BUDGETED
        return self._why_outside_grants(ancestors, Operation.TRAIN, purpose, time_ms)

    def why_not_read(self, data: str, time_ms: int) -> str | None:
        """Why this member's people may not read the rows on the server. Budgets don't bind them."""
        if (ancestors := self._ancestors(data)) is None:
            return _DAMAGED
        return self._why_outside_grants(ancestors, Operation.DOWNLOAD, None, time_ms)

    def why_not_shared(self, data: str) -> str | None:
        """Why no other member may get its rows, or run a task on them."""
        if (ancestors := self._ancestors(data)) is None:
            return _DAMAGED
        if any(ancestor.grant is not None for ancestor in ancestors):
            return FETCHED
        return BUDGETED if any(self.has_budget(ancestor.data) for ancestor in ancestors) else None

    def has_budget(self, data: str) -> bool:
        """The journal has this member's own budgets, whatever the ledger shows."""
        return self.journal.budget(data) is not None or privacy.budget(self.state, data) is not None

    def fetched_sources(self, data: str) -> tuple[Used, ...]:
        """What an approval declares, so that the owners of the sources see the use of their grants."""
        used = {}
        for ancestor in self._ancestors(data) or ():
            for entry in sharing.versions(view(self.state, sharing.NAME), ancestor.data):
                if ancestor.grant is not None and entry.commitment == ancestor.root:
                    used[ancestor.data] = Used(ancestor.data, entry.number, ancestor.grant)
        return tuple(used[name] for name in sorted(used))

    def _ancestors(self, data: str) -> tuple[Ancestor, ...] | None:
        """None if the journal has lost them."""
        owner, _, name = data.partition("/")
        ancestors = self.journal.lineage.ancestors(data)
        if not ancestors and owner == self.org and name in DerivedMarks(self.folder.vault, write_private):
            return None
        return ancestors

    def _why_outside_grants(
        self, ancestors: tuple[Ancestor, ...], operation: Operation, purpose: str | None, time_ms: int
    ) -> str | None:
        for ancestor in ancestors:
            if ancestor.grant is None:
                continue
            if why := access.why_not_usable(
                self.state, ancestor.grant, self.org, ancestor.data, operation, time_ms=time_ms
            ):
                return _OUTSIDE_GRANT + why
            grant = access.basis(self.state, ancestor.grant)
            if grant is not None and purpose is not None and grant.purpose not in ("", purpose):
                return f"{_OUTSIDE_GRANT}It is for the purpose {grant.purpose}."
        return None


def require_readable(folder: Folder, org: OrgId, version: Version) -> None:
    """Raise `VaultError` unless the grants behind a derived data set let a command on the server read its rows."""
    if not has_derivations(folder.vault):
        return
    with stored_ledger(folder) as state:
        rules = Inheritance(folder, org, state, journal_of(folder).read())
        if why := rules.why_not_read(version.data, later_ms(state, time.time_ns() // 1_000_000)):
            raise VaultError(f"cannot read {version.name}: {why}")
