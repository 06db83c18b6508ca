"""The entries of a member's journal, besides those of `lineage`. Their encoding is part of the folder's format."""

import enum
import re
from dataclasses import dataclass
from typing import Self

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import OrgId, PublicKey
from node.core.permits.lineage import Copy, Derivation, Exclusion, Replacement
from node.core.permits.slots import SlotKey


class Kind(enum.IntEnum):
    """What a permit allows. Each docstring begins with the subject of its name."""

    MEMBER = 1
    """A member: its organisation key, which is that of the permit's only recipient."""
    GRANT = 2
    """A request or authorization: the use of a data set on the terms in its options."""
    AGREEMENT = 3
    """An agreement that this member has signed. Grants under it end with it."""
    RULE = 4
    """A contract and its version: grants without a person, to those who were members at the time."""
    AUTOMATIC = 5
    """A data set and a member: grants by rule, although the member is new or had a grant revoked."""
    BUDGET = 6
    """A data set: the limit on its privacy spending. Without a limit, the budget was removed."""
    KEY = 7
    """A data set and a member: its rows despite a budget, if the member also has a grant."""
    REPLICA = 8
    """A data set, its version and a member: the ciphertext."""
    TASK = 9
    """A task that this member has proposed: its inputs, and running it on this member's data."""
    PROPOSAL = 10
    """A job that this member has proposed: its files and its initial model."""
    JOB = 11
    """A training job."""
    STUDY = 12
    """A version of a study."""
    QUERY = 13
    """A query of a kind that its study doesn't list."""
    PROGRAM = 14
    """The SHA-256 of a program."""
    OMISSION = 15
    """A study's first version: the other owners may query their tables without this member. Only they enforce it."""
    FOLLOW = 16
    """A study's first version: the daemon approves its refreshes with later versions of one data set."""
    LINKAGE = 17
    """A linkage: the other member may test its ids against those of one version of a data set."""
    OFFER = 18
    """This member: other members may run their items on its machines, and lease its capacity."""
    REPEAT = 19
    """The digest of a linkage's terms: the daemon approves its repeats with later versions of one data set."""
    RUN = 20
    """A remote user's submission, and how many approvals it had before: one run on certain versions of the data."""


@dataclass(frozen=True, slots=True)
class Name:
    """Identifies what is permitted. A later permit replaces an earlier one of the same name."""

    kind: Kind
    subject: str

    @classmethod
    def of(cls, kind: Kind, *parts: str | bytes | int) -> Self:
        """Such as `Name.of(Kind.JOB, job_id)` or `Name.of(Kind.KEY, "west/patients", "north")`."""
        return cls(kind, " ".join(part.hex() if isinstance(part, bytes) else str(part) for part in parts))

    @property
    def id(self) -> str:
        """What people type: the subject's own id, if it has one. A job's id names its approval, not its proposal."""
        if self.kind is not Kind.PROPOSAL and re.fullmatch("[0-9a-f]{64}", self.subject):
            return self.subject
        return digest("lepton/permit", encode(self)).hex()


@dataclass(frozen=True, slots=True)
class Recipient:
    """Another member."""

    org: OrgId
    key: PublicKey | None
    """The organisation key that has signed its other keys; None if there is none."""


@dataclass(frozen=True, slots=True)
class Exposure:
    """What the terms of a job or study expose. The egress policy is applied to it at each use."""

    contributors: int
    """The fewest members whose inputs a sum has."""
    is_masked: bool
    cost: int | None = None
    """The total privacy cost; None without differential privacy."""
    unit: str | None = None
    k: int | None = None
    """The smallest count that a study prints; None for jobs and private studies."""
    is_exact: bool = False
    """Whether it is a study without disclosure rules."""
    sums_histograms: bool = False
    is_unclipped: bool = False
    """Whether it is a job whose algorithm cannot clip its updates."""
    has_open_columns: bool = False
    """Whether it is a job that shares the names of categories."""


@dataclass(frozen=True, slots=True)
class Permit:
    """What this member's own people have allowed."""

    name: Name
    title: str
    """For people. It may have other members' text."""
    terms: bytes = b""
    """What was agreed with the others, or its digest. The ledger must show exactly this."""
    data: tuple[str, ...] = ()
    """The data sets, as `owner/name`."""
    recipients: tuple[Recipient, ...] = ()
    options: bytes = b""
    """What only this member knows, such as the file or version, and how it is read. The gate doesn't interpret it."""
    requires: tuple[Name, ...] = ()
    """It is valid only while these permits are."""
    family: str = ""
    """Shared by the versions of a study or a rule, and by the rule's grants."""
    expires_ms: int | None = None
    limit: int | None = None
    """The total privacy cost, μ² in millionths; None without differential privacy."""
    unit: str | None = None
    """The column that identifies a person; None for rows."""
    quota: int | None = None
    """The number of a study's queries, or of the ids that the other member of a linkage may test."""
    person: str = ""
    """Who gave the last approval; empty for the daemon."""
    time_ms: int = 0
    exposure: Exposure | None = None
    """That of a job or study."""
    quota_of: str = ""
    """The subject whose count this one continues: an earlier version of the study, or the repeats of a linkage."""

    @property
    def orgs(self) -> tuple[OrgId, ...]:
        """The names of the recipients."""
        return tuple(recipient.org for recipient in self.recipients)


@dataclass(frozen=True, slots=True)
class Stop:
    """Ends or lowers the earlier permits of a name."""

    name: Name
    reason: str = ""
    limit: int | None = None
    """If given, the permit stays, with at most this limit."""
    keeps_results: bool = False
    """If set, the permit only expires: its recipients can still fetch what was finished."""
    person: str = ""
    time_ms: int = 0


@dataclass(frozen=True, slots=True)
class Charge:
    """An addition to one of the journal's totals."""

    account: str
    amount: int


@dataclass(frozen=True, slots=True)
class Release:
    """Something that has left this member, or is about to. One entry covers all attempts and recipients."""

    permit: Name
    slot: SlotKey
    """Such as a job or query, its round and its step. Unique in the journal."""
    digest: bytes = b""
    """A keyed digest of the unmasked content."""
    charges: tuple[Charge, ...] = ()
    time_ms: int = 0


Entry = Permit | Stop | Release | Derivation | Exclusion | Replacement | Copy
