"""Collects a running member's status from its components, for `lepton status` and `lepton doctor`."""

import asyncio
import dataclasses
import hashlib
import os
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, cast

import node
from node.app.daemon.progress import stall_findings
from node.app.daemon.voting import votes_count
from node.base.types import Digest, OrgId
from node.edge.rpc import shapes
from node.edge.rpc.types import PROGRESS_AREA
from node.edge.storage import KeyName, MemberKeys
from node.edge.telemetry import open_files, resident_mb
from node.edge.transport import LinkHealth, TransportHealth
from node.engine.capability import Capability
from node.engine.loop import Engine

FAILURE_CHARACTERS_MAX = 300


class Linked(Protocol):
    """A transport that reports the state of its links."""

    def health(self) -> TransportHealth:
        """The state of the links."""
        ...


class StatusReader:
    """Builds one member's status document."""

    def __init__(
        self,
        org: OrgId,
        network: str,
        chain: Digest,
        keys: MemberKeys,
        *,
        engine: Engine,
        transport: Linked,
        capabilities: Sequence[Capability],
        members: Callable[[], tuple[OrgId, ...]],
        failures: Mapping[str, Exception],
        device: Callable[[], str | None],
    ) -> None:
        """`members` returns all organisations that may connect; `failures` is `Supervisor.failures`."""
        self._org = org
        self._network = network
        self._chain = chain
        self._keys = keys
        self._engine = engine
        self._transport = transport
        self._capabilities = capabilities
        self._members = members
        self._failures = failures
        self._device = device
        self._started_s = time.monotonic()

    def read(self) -> shapes.Status:
        """The whole status as a JSON object."""
        replica, health = self._engine.replica, self._transport.health()
        has_stalled = self._engine.watchdog.has_engine_stalled
        return {
            "org": self._org,
            "network": self._network,
            "chain": self._chain.hex(),
            "height": replica.height,
            "head_digest": replica.head_digest.hex(),
            "head_time_ms": replica.head_time_ms,
            "state_root": replica.state_root.hex(),
            "protocol": replica.protocol,
            "round": replica.round,
            "pending": replica.pending,
            "silent_until": replica.silent_until,
            "silent_because": replica.why_silent,
            "halt_at": replica.halt_at,
            "halted": replica.is_halted and (replica.halt_at, replica.why_incompatible) != (None, None),
            "unfit_because": replica.why_incompatible,
            "diverged_at": replica.diverged_at,
            "votes": not has_stalled and votes_count(self._org, replica, self._keys, health),
            **self._capability_status(),
            "device": self._device(),
            "failures": {part: repr(error)[:FAILURE_CHARACTERS_MAX] for part, error in self._failures.items()},
            "peers": self._peers(health),
            "agreement": self._consensus(),
            "refused": dict(health.refused),
            "listening": health.listening,
            "keys": self._loaded_keys(),
            "uptime_s": round(time.monotonic() - self._started_s, 1),
            "memory_mb": resident_mb(),
            "open_files": open_files(),
            "tasks": len(asyncio.all_tasks()),
            "calls": health.calls,
            "pid": os.getpid(),
            "version": node.__version__,
        }

    def unreachable(self) -> set[str]:
        """The other members to which this one has no connection."""
        return {peer["org"] for peer in self._peers(self._transport.health()) if not peer["connected"]}

    def offline(self) -> set[str]:
        """The unreachable members to which no connected one reports a link either."""
        return {org for org in self.unreachable() if not self._engine.replica.linked_with(OrgId(org))}

    def _capability_status(self) -> shapes.CapabilityStatus:
        # Any capability may add fields, so these cannot be checked statically.
        fields = {name: value for capability in self._capabilities for name, value in capability.status().items()}
        stalls = stall_findings(self._engine.watchdog.stalls())
        fields["findings"] = [*stalls, *fields.get("findings", ())]
        fields["problems"] = {PROGRESS_AREA: len(stalls), **fields.get("problems", {})}
        return cast(shapes.CapabilityStatus, fields)

    def _peers(self, health: TransportHealth) -> list[shapes.Peer]:
        links = {link.peer: link for link in health.links}
        tips = self._engine.replica.tips
        return [
            {
                "org": org,
                "connected": org in links and links[org].connected,
                "height": tip.height if (tip := tips.get(org)) is not None else None,
                **_link(links.get(org)),
                "conduct": self._conduct(org),
                "linked_with": list(self._engine.replica.linked_with(org)),
            }
            for org in self._members()
            if org != self._org
        ]

    def _conduct(self, org: OrgId) -> dict[str, Any] | None:
        """The peer's faults: messages beyond their limits, other faults, and how often it was disconnected."""
        conduct = self._engine.conduct(org)
        return None if conduct is None else dataclasses.asdict(conduct)

    def _loaded_keys(self) -> dict[str, list[str]]:
        """The public halves of the loaded keys, newest first. For TLS, the certificate's SHA-256."""
        keys: dict[str, list[str]] = {}
        for key in self._keys.held:
            public = hashlib.sha256(key.public).hexdigest() if key.name is KeyName.TLS else key.public.hex()
            keys.setdefault(key.name.name.lower(), []).append(public)
        return keys

    def _consensus(self) -> dict[str, Any] | None:
        """The state of consensus on the next block; None before the first step."""
        status = self._engine.replica.height_status
        if status is None:
            return None
        return {
            "height": status.height,
            "round": status.round,
            "proposer": status.proposer,
            "quorum": status.quorum,
            "members": list(status.members),
            "wanted": status.deadline_ms is not None,
            "proposed": status.proposed,
            "executed": status.executed,
            "prepared": list(status.prepared),
            "committed": list(status.committed),
            "rounds": dict(status.rounds),
        }


def _link(link: LinkHealth | None) -> shapes.Link:
    if link is None:
        return {}
    return {
        "bulk": link.bulk,
        "dialled": link.dialled,
        "since_s": link.since_s,
        "heard_s": link.heard_s,
        "clock_ahead_ms": link.clock_ahead_ms,
        "version": link.version,
        "software": link.software,
        "failure": link.failure,
        "refused": dict(link.refused),
        "traffic": dataclasses.asdict(link.traffic),
    }
