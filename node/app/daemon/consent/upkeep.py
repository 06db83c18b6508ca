"""Follows what changes consent without a block: deleted data, forbidden programs, old certificates and a restore."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any, Final

import structlog

from node.app.consent.entries.task_approvals import restored_approvals
from node.app.consent.exits.pauses import ConsentGate
from node.app.daemon.vote_first import why_held
from node.app.folder import restores
from node.app.folder.users import Users
from node.base.codec import encode
from node.base.messages import Message
from node.base.types import Digest
from node.engine.capability import Capability
from node.engine.duties import Tell
from node.engine.replica import Replica
from node.ledger.apply import members_at_head
from node.ledger.contracts import membership

POLL_S: Final = 1.0
POLLS_PER_LINK_CHECK: Final = 60

log = structlog.get_logger()


def is_stale(replica: Replica) -> bool:
    """Whether the daemon's member still counts as restored."""
    return restores.is_stale(replica.silence, replica.height)


@dataclass(frozen=True, eq=False)
class ConsentUpkeep(Capability):
    """Polls, because other processes delete data and forbid programs."""

    gate: ConsentGate
    replica: Replica
    users: Users
    tell: Tell
    recheck: Callable[[], None]
    """Makes the engines ask the gate again."""
    evict: Callable[[Digest], Awaitable[None]]
    """Stops the workers of a job or study."""
    recheck_links: Callable[[], None]
    """Closes the links of certificates whose period of overlap has ended."""

    def status(self) -> Mapping[str, Any]:
        return {"paused_because": why_held(self.replica.state) or self.gate.why_paused()}

    def void_restored(self) -> None:
        """End all links, tokens and approvals of tasks if the vote log is lost: a backup has some that ended since."""
        if self.replica.silence is not None:
            return
        self.gate.tasks.gate.journal.reconcile(restored_approvals)
        if names := self.users.revoke_all():
            advice = Message.of("{lepton user renew} NAME --link, or --token")
            log.warning("dashboard links voided after a restore, and tokens too", users=names, to_reissue=advice)

    async def run(self) -> None:
        had_log = self.replica.silence is not None
        for poll in count(1):
            if had_log:
                self.void_restored()
            had_log = self.replica.silence is not None
            self.recheck()
            if poll % POLLS_PER_LINK_CHECK == 0:
                self.recheck_links()
            for id_ in self.gate.rows.unwanted():
                await self.evict(id_)
                # Meanwhile, a study may have resumed with another version.
                if id_ in self.gate.rows.unwanted():
                    await self.gate.rows.release(id_)
            await self._request_block()
            await asyncio.sleep(POLL_S)

    async def _request_block(self) -> None:
        """An idle network makes a block only every ten minutes. A member's `ready` is refused, and changes nothing."""
        replica, members = self.replica, members_at_head(self.gate.pending.committed)
        is_needless = replica.silent_until is None or replica.is_behind(0)
        if not is_needless and self.gate.org in members.keys and len(members.keys) > members.quorum:
            ready = membership.Ready(replica.height, replica.state_root)
            await self.tell(membership.NAME, "ready", encode(ready), about=replica.height)
