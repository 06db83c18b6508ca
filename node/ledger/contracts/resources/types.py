"""The payloads and records of the resources contract."""

from dataclasses import dataclass, fields

from node.base.types import Digest, OrgId

LENGTH_MS_MAX = 366 * 24 * 3_600_000
"""Maximum duration of a lease."""
APPLICATIONS_MAX = 16
"""Maximum number of pending applications per organisation, and of applications in one `lend`."""
LEASES_MAX = 64
"""Maximum number of active leases per provider."""
ORGS_MAX = 64
AMOUNT_MAX = 1 << 40
MINUTES_OF_DAY = 24 * 60
BANDWIDTH_SINCE = 2
"""The protocol version that introduced bandwidth."""
BANDWIDTH_MBIT_S_MIN = 5
"""At lower rates, the pause between two messages of a response would look like a stalled transfer."""
HEARTBEATS_SINCE = 6
"""The protocol version that introduced heartbeats, the limit on credit, and an offer's limit per member."""


@dataclass(frozen=True, slots=True)
class Amount:
    """An amount of compute and storage resources."""

    cpu: int = 0
    """Cores."""
    memory_mb: int = 0
    gpu: int = 0
    storage_mb: int = 0
    """Storage for encrypted replicas of data sets."""

    def __add__(self, other: Amount) -> Amount:
        return Amount(*(getattr(self, field.name) + getattr(other, field.name) for field in fields(self)))

    def __sub__(self, other: Amount) -> Amount:
        return Amount(*(getattr(self, field.name) - getattr(other, field.name) for field in fields(self)))

    def lacking(self, wanted: Amount) -> tuple[str, ...]:
        """The names of the fields in which `wanted` exceeds this amount; empty if it fits."""
        return tuple(field.name for field in fields(self) if getattr(wanted, field.name) > getattr(self, field.name))


@dataclass(frozen=True, slots=True)
class Offer:
    """`offer`: replace the caller's offer. An empty `total` withdraws it."""

    total: Amount
    most: Amount
    """The limit per lease."""
    length_ms_max: int
    """The longest lease."""
    orgs: tuple[OrgId, ...] = ()
    """The organisations that may use it, sorted; empty for all members."""
    from_minute: int = 0
    """Start of the daily window, in minutes after midnight UTC. No new work starts outside the window."""
    until_minute: int = 0
    """End of the window. Equal to `from_minute` means all day; a smaller value is on the next day."""

    def is_open(self, time_ms: int) -> bool:
        """Whether `time_ms` is within the offer's daily window."""
        minute = time_ms // 60_000 % MINUTES_OF_DAY
        length = (self.until_minute - self.from_minute) % MINUTES_OF_DAY
        return not length or (minute - self.from_minute) % MINUTES_OF_DAY < length


@dataclass(frozen=True, slots=True)
class Apply:
    """`apply`: apply for a lease. The lease's id is the transaction's id."""

    amount: Amount
    length_ms: int
    wait_ms: int
    """How long the application stays pending."""


@dataclass(frozen=True, slots=True)
class Bandwidth:
    """The bandwidth of an offer, in each direction. Zeros if it has none, so that traffic is not limited."""

    total_mbit_s: int = 0
    lease_mbit_s_max: int = 0


@dataclass(frozen=True, slots=True)
class OfferBandwidth:
    """`offer-with-bandwidth`: like `offer`, with bandwidth that leases can reserve."""

    offer: Offer
    bandwidth: Bandwidth


@dataclass(frozen=True, slots=True)
class OfferTerms:
    """`offer-with-terms`: like `offer`, with everything that an offer can have."""

    offer: Offer
    bandwidth: Bandwidth = Bandwidth()
    per_member: Amount | None = None
    """The limit for all leases of one holder together."""

    def call(self) -> tuple[str, Offer | OfferBandwidth | OfferTerms]:
        """The oldest method that can publish these terms, with its payload."""
        if self.per_member is not None:
            return "offer-with-terms", self
        if self.bandwidth != Bandwidth():
            return "offer-with-bandwidth", OfferBandwidth(self.offer, self.bandwidth)
        return "offer", self.offer


@dataclass(frozen=True, slots=True)
class ApplyBandwidth:
    """`apply-with-bandwidth`: like `apply`, and reserves bandwidth."""

    apply: Apply
    mbit_s: int


@dataclass(frozen=True, slots=True)
class LeasedBandwidth:
    """The bandwidth of an application or a lease."""

    mbit_s: int


@dataclass(frozen=True, slots=True)
class Lend:
    """`lend`: the caller has capacity for one of these applications; the contract chooses which."""

    applications: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class Renew:
    """`renew`: the holder keeps the lease for `length_ms` from now."""

    lease: Digest
    length_ms: int


@dataclass(frozen=True, slots=True)
class Release:
    """`release`: the holder withdraws its application or ends its lease; the provider ends it after cleaning up."""

    lease: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """`heartbeat`: the provider is online, and is paid for its leases since its last heartbeat."""

    online_since_ms: int
    """When its daemon started. It asks no payment for the time before."""


@dataclass(frozen=True, slots=True)
class ReportAbsent:
    """`report-absent`: the provider of the caller's lease is overdue. The second report in a row ends the lease."""

    lease: Digest


@dataclass(frozen=True, slots=True)
class Presence:
    """When a lease's provider was last known to be online."""

    heard_ms: int
    reported_ms: int | None = None
    """When the holder first reported it absent since."""


@dataclass(frozen=True, slots=True)
class Allowance:
    """The most that a provider can have earned with its unleased cores, and has not been paid."""

    core_ms: int
    time_ms: int
    cores: int
    """The rate at which `core_ms` grows after `time_ms`. A GPU counts as several."""


@dataclass(frozen=True, slots=True)
class Lease:
    """An application, and the lease that it becomes."""

    holder: OrgId
    amount: Amount
    length_ms: int
    asked_ms: int
    until_ms: int
    """When the application expires or, once it is accepted, the lease."""
    provider: OrgId | None = None
    """None while the application waits."""
    since_ms: int = 0
    """When the lease began."""
    why: str = ""
    """Why the holder ended the lease early. If set, the provider has yet to clean up."""


@dataclass(frozen=True, slots=True)
class Account:
    """The compute time that an organisation provided and used, in core-milliseconds."""

    balance: int = 0
    """Provided minus used, with exponential decay."""
    gave: int = 0
    used: int = 0
    hour: int = 0
    """The hour of block time up to which decay has been applied."""
    turns: int = 0
    """The number of times that the organisation took work."""
    served_ms: int = 0
    """When a member last took work for this organisation."""


@dataclass(frozen=True, slots=True)
class LeaseEvent:
    """The body of the events applied, lent, renewed, ended, released, absent."""

    lease: Digest
    holder: OrgId
    provider: OrgId | None
    words: str
