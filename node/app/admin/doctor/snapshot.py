"""A point-in-time snapshot of a member for `lepton doctor`. The field names are JSON keys."""

from dataclasses import dataclass, field
from typing import Literal

from node.app.admin.daemon_status import DaemonInfo
from node.app.admin.doctor.finding import Finding
from node.app.consent.datasets.lost_data import LostData
from node.app.daemon.queries.grants import Exposure
from node.app.folder.oidc_settings import Oidc
from node.base.ml.devices import DeviceReport
from node.ledger.protocol import LATEST


@dataclass(frozen=True, slots=True)
class FolderInfo:
    """The member's files."""

    missing: tuple[str, ...] = ()
    """Required files that are missing, relative to the folder."""
    exposed: tuple[str, ...] = ()
    """Secret files that other users of the machine can read."""
    damaged: tuple[str, ...] = ()
    """One error message for each damaged file."""
    vote_log: bool = True
    """Whether the vote log exists."""
    newer: tuple[str, ...] = ()
    """One error message for each file that needs a newer release."""
    is_retired: bool = False
    """Whether a refounding has begun and not finished."""


@dataclass(frozen=True, slots=True)
class DiskInfo:
    """The disk that holds the member's folder."""

    free_bytes: int
    write_ms: float | None
    """Median time to write and sync 4 KiB; None if writing failed or was not tested."""
    failure: str | None
    database_bytes: int
    blocks: int
    """The number of blocks in the database."""
    blocks_per_day: float
    """0 if there are too few blocks for an estimate."""
    filesystem: str = ""
    """The type of the database's file system, such as ext4; empty if unknown."""


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """The last sound backup."""

    warn_days: int = 0
    last_ms: int | None = None
    since_ms: int | None = None
    """Since when this folder has recorded its backups."""
    unsaved_keys: tuple[str, ...] = ()
    """The key files that it lacks."""


@dataclass(frozen=True, slots=True)
class RuleMistake:
    """A likely mistake in one of this member's deployed access rules."""

    code: str
    message: str


@dataclass(frozen=True, slots=True)
class LedgerInfo:
    """The state of this member and the network, according to its database."""

    height: int
    head_time_ms: int
    heartbeat_ms: int
    time_tolerance_ms: int
    standing: str | None
    """candidate, member, suspended or removed, including pending changes; None if not on the ledger."""
    votes: bool
    """Whether this member votes on the next block."""
    card_sequence: int | None
    """The sequence number of the newest card on the ledger."""
    node_key: str | None
    """The active node key, in hex."""
    certificates: tuple[str, ...]
    """SHA-256 of this member's valid TLS certificates, newest first."""
    tls_until_ms: dict[str, int]
    """For each organisation that may connect, when its TLS certificate expires."""
    queue: tuple[str, ...]
    """Descriptions of accepted membership changes that have not taken effect yet."""
    motions: int
    """The number of open motions."""
    exposures: tuple[Exposure, ...] = ()
    """Keys that this member shared or received under grants that do not allow fetching."""
    revoked: tuple[str, ...] = ()
    """Keys of the newest card that the members revoked: organisation, node, tls, data."""
    contradiction: tuple[int, int] | None = None
    """The last proof that this member signed conflicting messages: their height, and the block's time in ms."""
    cel_coming: tuple[tuple[int, str], ...] = ()
    """Versions of CEL that are needed from a future height on and are not installed here."""
    protocol: int = LATEST
    """The ledger's protocol version."""
    upgrade_votes: dict[int, tuple[str, ...]] = field(default_factory=dict)
    """The supporters of each open motion to upgrade it, by version."""
    stored_keys: tuple[str, ...] = ()
    """The kinds of new keys that wait for `lepton keys activate`."""
    folder_has_keys: bool = False
    """Whether the folder's card and its record of stored keys cover all keys of the newest card."""
    rule_mistakes: tuple[RuleMistake, ...] = ()
    lost_data: tuple[LostData, ...] = ()
    """This member's registered data sets that its vault lacks."""


@dataclass(frozen=True, slots=True)
class CardInfo:
    """The member's signed card, from `card.json`: its public keys, certificate and addresses."""

    sequence: int
    node_key: str
    certificate: str
    """SHA-256 of the TLS certificate."""
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PortInfo:
    """An address, and whether this machine can connect to it."""

    address: str
    open: bool
    says: str
    ips: tuple[str, ...] = ()
    """What its host resolves to; empty if the lookup failed."""
    is_local: bool = False
    """Whether one of them belongs to this machine."""
    certificate: str | None = None
    """SHA-256 of the TLS certificate that the server presented."""


@dataclass(frozen=True, slots=True)
class RouteInfo:
    """The route to a peer on another machine."""

    destination: str
    source: str
    """This machine's IP address on that route."""


@dataclass(frozen=True, slots=True)
class HostInfo:
    """This machine's network configuration."""

    routes: tuple[RouteInfo, ...] = ()
    firewall: str | None = None
    """The installed program that manages its firewall."""
    congestion_control: str | None = None
    """TCP's default algorithm, such as cubic; None if unknown."""


@dataclass(frozen=True, slots=True)
class LookupInfo:
    """A DNS lookup."""

    host: str
    seconds: float
    failure: str | None = None


@dataclass(frozen=True, slots=True)
class TunnelInfo:
    """An attempt to reach a peer through the proxy."""

    org: str
    address: str
    outcome: Literal["open", "failed", "denied", "unusable"]
    """`denied` by the proxy's rules; `unusable` if the proxy is unreachable or rejects the login."""
    failure: str | None = None


@dataclass(frozen=True, slots=True)
class OutboundInfo:
    """How this member connects to others."""

    proxy: str | None = None
    failure: str | None = None
    """Why the proxy's credentials cannot be read."""
    variables: tuple[str, ...] = ()
    """The names of the proxy variables in the environment."""
    lookups: tuple[LookupInfo, ...] = ()
    tunnels: tuple[TunnelInfo, ...] = ()


@dataclass(frozen=True, slots=True)
class DeviceInfo:
    """The devices of this machine, as a sandboxed worker sees them."""

    report: DeviceReport
    tested_by_daemon: bool


@dataclass(frozen=True, slots=True)
class SourceInfo:
    """A database in `[sources]`."""

    name: str
    failure: str | None
    """Why logging in failed; None if it worked."""


@dataclass(frozen=True, slots=True)
class SignOnInfo:
    """The provider in `[oidc]`."""

    settings: Oidc
    redirect_uri: str
    failure: str | None
    """Why it cannot be used; None if the test passed."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """All facts about a member."""

    now_ms: int
    org: str
    listen: str
    folder: FolderInfo
    card: CardInfo | None
    disk: DiskInfo
    ledger: LedgerInfo | None
    """None before the first start, or if it cannot be read (then `folder` contains the reason)."""
    daemon: DaemonInfo | None
    daemon_failure: str | None
    """Why a running daemon does not respond; None if it responds or is not running."""
    own_ports: tuple[PortInfo, ...]
    """The addresses on the card."""
    listen_port: PortInfo
    """The address in `listen`; open if it accepts connections."""
    outbound: OutboundInfo = OutboundInfo()
    host: HostInfo = HostInfo()
    unconfined_because: str | None = None
    """Why this machine can't sandbox other members' programs; None if it can."""
    sandbox_fix: str = ""
    sandbox_tested_by_daemon: bool = False
    """False if the test ran in this process, without the restrictions of the daemon's systemd unit or container."""
    allows_unconfined: bool = False
    """Whether `unconfined = true` lets them run without the sandbox in that case."""
    devices: DeviceInfo | None = None
    """None if jobs train on a Dask cluster."""
    managed_cluster: str | None = None
    """The class of the Dask cluster that the daemon starts on demand, if any."""
    backups: BackupInfo = BackupInfo()
    sources: tuple[SourceInfo, ...] = ()
    has_twin: bool = False
    """Whether another daemon has voted with this member's key, and the operator has yet to decide."""
    confirmed_ms: int = 0
    """When the operator last confirmed the date."""
    sign_on: SignOnInfo | None = None
    journal_error: str | None = None
    """Why the journal of permits cannot be read."""
    damage: tuple[Finding, ...] = ()
    """What the registry's stores have reported."""
    unfinished: tuple[str, ...] = ()
    """The areas of the stores that were not read to their end."""
    is_vault_locked: bool = False
    """Whether there is a vault, whose key was not at hand."""
