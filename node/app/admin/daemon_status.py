"""The daemon's status as typed values, for `lepton status` and `lepton doctor`. The field names are JSON keys."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from node.edge.rpc.shapes import Cluster, HealthFinding


@dataclass(frozen=True, slots=True)
class PeerInfo:
    """One peer, as the running daemon sees it."""

    org: str
    connected: bool
    height: int | None
    dialled: bool | None = None
    since_s: float | None = None
    heard_s: float | None = None
    clock_ahead_ms: int | None = None
    version: int | None = None
    software: str | None = None
    failure: str | None = None
    refused: dict[str, int] = field(default_factory=dict)
    faults: int = 0
    dropped: int = 0
    cuts: int = 0
    last_reason: str = ""
    linked_with: tuple[str, ...] = ()
    """The connected members that report a link to it."""


@dataclass(frozen=True, slots=True)
class ConsensusInfo:
    """The state of consensus on the next block, as the running daemon sees it."""

    height: int
    round: int
    proposer: str
    quorum: int
    members: tuple[str, ...]
    wanted: bool
    """Whether a block is due."""
    proposed: bool
    executed: bool
    prepared: tuple[str, ...]
    committed: tuple[str, ...]
    rounds: dict[str, int]
    """The highest round in which each member has sent a message for this height."""


@dataclass(frozen=True, slots=True)
class DaemonInfo:
    """The part of the daemon's status that the doctor examines."""

    height: int
    pending: int
    agreement: ConsensusInfo | None
    peers: tuple[PeerInfo, ...]
    refused: dict[str, int]
    listening: int
    held: dict[str, tuple[str, ...]]
    """Public keys whose private keys the daemon has loaded, newest first; for tls the certificates' SHA-256."""
    version: str
    memory_mb: float
    silent_until: int | None = None
    silent_because: str | None = None
    halt_at: int | None = None
    halted: bool = False
    unfit_because: str | None = None
    reached_by: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """For each peer that probed this member, the addresses at which it could connect."""
    failures: dict[str, str] = field(default_factory=dict)
    """The last unexpected error of each daemon component."""
    is_training: bool = False
    failing_jobs: dict[str, str] = field(default_factory=dict)
    """By job id, why this member cannot train in a running job."""
    renewal_failure: str | None = None
    compute_error: str | None = None
    cluster: Cluster | None = None
    unfit_tasks: dict[str, str] = field(default_factory=dict)
    """By task id, why the cluster cannot run a waiting task's items."""
    unconfirmed: int = 0
    """How many permits wait for confirmation."""
    diverged_at: int | None = None
    findings: tuple[HealthFinding, ...] = ()
    key_files: tuple[str, ...] = ()
    admission: str | None = None
    """What this organisation waits for, until the members admit it."""
    download: str | None = None
    """How far the download has come, until the ledger has reached the checkpoint and this member's admission."""


def daemon_info(status: Mapping[str, Any]) -> DaemonInfo:
    """The part of `lepton status --json` that the doctor examines."""
    return DaemonInfo(
        height=status["height"],
        pending=status["pending"],
        agreement=_consensus(status["agreement"]),
        peers=tuple(_peer(peer) for peer in status["peers"]),
        refused=status["refused"],
        listening=status["listening"],
        held={name: tuple(keys) for name, keys in status["keys"].items()},
        version=status["version"],
        memory_mb=status["memory_mb"],
        is_training=status.get("job") is not None,
        silent_until=status.get("silent_until"),
        silent_because=status.get("silent_because"),
        halt_at=status.get("halt_at"),
        halted=bool(status.get("halted")),
        unfit_because=status.get("unfit_because"),
        reached_by={peer: tuple(addresses) for peer, addresses in status.get("reached_by", {}).items()},
        failures=status.get("failures", {}),
        failing_jobs=status.get("failing_jobs", {}),
        renewal_failure=status.get("renewal_failure"),
        compute_error=status.get("compute_error"),
        cluster=status.get("cluster"),
        unfit_tasks=status.get("unfit_tasks", {}),
        diverged_at=status.get("diverged_at"),
        findings=tuple(status.get("findings", ())),
        key_files=tuple(status.get("key_files", ())),
        unconfirmed=len(status.get("unconfirmed", ())),
        admission=status.get("admission"),
        download=status.get("download"),
    )


def _consensus(consensus: dict[str, Any] | None) -> ConsensusInfo | None:
    if consensus is None:
        return None
    lists = {name: tuple(consensus[name]) for name in ("members", "prepared", "committed")}
    return ConsensusInfo(**{**consensus, **lists})


def _peer(peer: dict[str, Any]) -> PeerInfo:
    conduct = peer.get("conduct") or {}
    return PeerInfo(
        org=peer["org"],
        connected=peer["connected"],
        height=peer["height"],
        dialled=peer.get("dialled"),
        since_s=peer.get("since_s"),
        heard_s=peer.get("heard_s"),
        clock_ahead_ms=peer.get("clock_ahead_ms"),
        version=peer.get("version"),
        software=peer.get("software"),
        failure=peer.get("failure"),
        refused=peer.get("refused", {}),
        faults=conduct.get("faults", 0),
        dropped=sum(conduct.get("dropped", {}).values()),
        cuts=conduct.get("cuts", 0),
        last_reason=conduct.get("last_reason", ""),
        linked_with=tuple(peer.get("linked_with", ())),
    )
