"""What a member and its transport need from each other."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from node.app.daemon.key_reload import Renewable
from node.app.daemon.members import LedgerMembers
from node.app.daemon.status import Linked
from node.base.ports import BulkServer, OnLink, OnMessage, Transport
from node.base.types import OrgId

OnViolation = Callable[[OrgId, str], None]
"""Called with (peer, reason) when a peer's stream is closed for a protocol violation."""


class RunningTransport(Transport, Linked, Renewable, Protocol):
    """A transport that can be started and closed, and reports the state of its links."""

    async def start(self) -> None:
        """Listen, and connect to the other members."""
        ...

    def recheck(self) -> None:
        """Apply changed members, certificates or addresses, also to open connections."""
        ...

    async def close(self) -> None:
        """Close all connections and wait until they are gone."""
        ...


@dataclass(frozen=True, slots=True)
class Wiring:
    """The components and callbacks that a transport needs."""

    members: LedgerMembers
    on_message: OnMessage
    on_link: OnLink
    bulk_server: BulkServer
    on_violation: OnViolation


MakeTransport = Callable[[Wiring], RunningTransport]
