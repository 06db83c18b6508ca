"""An operator client for code in the daemon's own process, which reads without going through the socket."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from node.edge.rpc.client import OperatorClient
from node.edge.rpc.errors import refusal_error
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.server import OperatorBackend
from node.edge.rpc.shapes import JobSummary, ModelVersion, Status
from node.edge.rpc.types import OperatorRefusal


class InProcessClient(OperatorClient):
    """Calls the backend directly for reads, and uses the socket otherwise. Use it on the daemon's event loop."""

    def __init__(self, folder: Path, backend: OperatorBackend) -> None:
        super().__init__(folder)
        self._backend = backend

    async def status(self) -> Status:
        """The member's status, as `lepton status --json` prints it."""
        return self._backend.status()

    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member."""
        return await self._backend.inbox()

    async def jobs(self, job: bytes = b"") -> list[JobSummary]:
        """The newest training jobs, newest first, or only the job with this id."""
        with _refusals():
            return self._backend.jobs(job or None)

    async def models(self, job: bytes) -> list[ModelVersion]:
        """The models of a job's newest training rounds, the oldest first."""
        with _refusals():
            return self._backend.models(job)

    async def read(self, topic: str, **arguments: Any) -> Any:
        """Read a topic from the ledger."""
        with _refusals():
            return self._backend.read(topic, arguments)


@contextmanager
def _refusals() -> Iterator[None]:
    """Convert the backend's refusals to `DaemonRefused`, as the socket client does."""
    try:
        yield
    except OperatorRefusal as refusal:
        raise refusal_error(str(refusal)) from refusal
