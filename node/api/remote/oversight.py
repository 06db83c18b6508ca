"""Permits, second approvals and the audit trail on a server."""

from pathlib import Path
from typing import Final

from node.api.approvals import Approvals
from node.api.audit import Audit
from node.api.permits import Permits
from node.api.remote.forwarding import RemoteSession, remote
from node.base.atomic_files import atomic_write

EXPORT_BYTES_MAX: Final = 4 << 30


@remote("approvals")
class RemoteApprovals(Approvals):
    """The methods of `Approvals`."""


@remote("permits")
class RemotePermits(Permits):
    """The methods of `Permits`."""


@remote("audit")
class RemoteAudit(Audit):
    """The audit trail, and its export to a file on this machine."""

    _session: RemoteSession

    async def export(self, file: Path | str, **filters: str) -> list[str]:
        report = await self._session.call("audit.trail", last=0, **filters)
        with atomic_write(Path(file)) as out:
            await self._session.connection.download("audit.export", filters, out, EXPORT_BYTES_MAX)
        return [*report["damage"], *report["notes"]]
