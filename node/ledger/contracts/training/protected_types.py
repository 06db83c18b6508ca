"""The payloads and records that only secure and robust jobs use."""

from dataclasses import dataclass

from node.base.types import Digest, OrgId, PublicKey, Signature
from node.ledger.contracts.training.types import Approve, CommitFrom

OPTIONAL_KEYS_SINCE = 5


@dataclass(frozen=True, slots=True)
class ApproveSecure:
    """`approve-secure`: like `approve`, with the caller's X25519 public key for this job."""

    approve: Approve
    key: PublicKey


@dataclass(frozen=True, slots=True)
class ApproveSigned:
    """`approve-signed`: like `approve-secure`, for a query with `signed_keys`, whatever its number of owners."""

    approve: Approve
    key: PublicKey
    signature: Signature
    """By the caller's node key. The other owners verify it against their own journals, so the contract does not."""


@dataclass(frozen=True, slots=True)
class CommitMasked:
    """`commit-masked`: like `commit-from`, for a masked update and the Shamir shares of its seeds."""

    commit: CommitFrom
    shares: Digest
    """The Merkle root of the shares and the seeds' hashes."""


@dataclass(frozen=True, slots=True)
class UnableToUnmask:
    """`unable-to-unmask`: the committed shares and sums do not give a valid model."""

    job: Digest
    training_round: int
    why: str


@dataclass(frozen=True, slots=True)
class JobKey:
    """A participant's X25519 public key for one secure job."""

    org: OrgId
    key: PublicKey


@dataclass(frozen=True, slots=True)
class JobKeys:
    """The keys of a secure job, in order of approval."""

    keys: tuple[JobKey, ...]


@dataclass(frozen=True, slots=True)
class KeySignatures:
    """The signatures of a query's `JobKeys`, in the same order."""

    signatures: tuple[Signature, ...]


@dataclass(frozen=True, slots=True)
class ShareRoot:
    """A member's commitment to the shares that it deals."""

    org: OrgId
    root: Digest


@dataclass(frozen=True, slots=True)
class ShareRoots:
    """The commitments to shares in one round."""

    training_round: int
    roots: tuple[ShareRoot, ...]


@dataclass(frozen=True, slots=True)
class FalseSum:
    """A reducer signed `root` for the leaves [start, stop), but f + 1 others signed `agreed`."""

    org: OrgId
    training_round: int
    start: int
    stop: int
    root: Digest
    agreed: Digest


@dataclass(frozen=True, slots=True)
class FalseSums:
    """The first false sum of each outvoted reducer in a job."""

    found: tuple[FalseSum, ...]
