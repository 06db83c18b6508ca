"""Permits, second approvals, the audit trail and statements on a server."""

import io
from pathlib import Path
from typing import Any, Final

from node.api.approvals import Approvals
from node.api.audit import Audit
from node.api.ledger import Ledger
from node.api.permits import Permits
from node.api.remote.forwarding import RemoteSession, remote
from node.app.documents.prooffile import FILE_BYTES_MAX
from node.base.atomic_files import atomic_write
from node.base.documents import read_object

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


@remote("ledger")
class RemoteLedger(Ledger):
    """The statements of agreements. The server has verified them; `lepton verify` does that on this machine."""

    _session: RemoteSession

    async def statement(self, agreement: str, file: Path | str | None = None) -> dict[str, Any]:
        content = io.BytesIO()
        await self._session.connection.download("ledger.statement", {"agreement": agreement}, content, FILE_BYTES_MAX)
        statement = read_object(content.getvalue())
        if file is not None:
            with atomic_write(Path(file), mode=0o666) as out:
                out.write(content.getvalue())
        return {key: value for key, value in statement.items() if key != "proof"}
