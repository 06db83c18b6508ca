"""Light client verification: proves the header at any height from the genesis alone.

A trust path contains a certified header for every change of the member set (admissions, removals, new keys), followed
by the target header. Each header commits to the next member set, and is signed by a quorum of the set that the previous
step established.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from node.base import crypto
from node.base.ports import Verifier
from node.base.types import (
    HEADER_VERSION,
    CertifiedHeader,
    Digest,
    Genesis,
    Header,
    Height,
    MemberSet,
    chain_id,
    header_digest,
    member_set_digest,
    parameters_digest,
    predecessor_of,
)
from node.ledger.certificates import signers_needed, verify_final
from node.ledger.errors import InvalidGenesis, Unprovable, Untrusted
from node.ledger.genesis import genesis_members, verify_genesis

STEPS_MAX = 10_000
"""The maximum number of member set changes in a path."""


@dataclass(frozen=True, slots=True)
class Step:
    """A change of the member set."""

    certified: CertifiedHeader
    """Signed by the previous set. Its header names the next one."""
    next: MemberSet
    """The members from the next height on."""


@dataclass(frozen=True, slots=True)
class TrustPath:
    """The changes of the member set up to the header `target`, which the path proves."""

    steps: tuple[Step, ...]
    target: CertifiedHeader


@dataclass(frozen=True, slots=True)
class Trusted:
    """What a valid path proves."""

    chain: Digest
    header: Header
    members: MemberSet
    """The members at the header's height, of which a quorum signed it."""


def build_path(
    sets: Iterable[tuple[Height, MemberSet]],
    header_at: Callable[[Height], CertifiedHeader | None],
    target: Height,
) -> TrustPath:
    """Make the path to the height `target`. `sets` are all member sets with their first heights, in order.

    Raises `Unprovable` if a header is not stored.
    """
    in_force: MemberSet | None = None
    steps: list[Step] = []
    for first, members in sets:
        if first > target:
            break
        if in_force is not None:
            steps.append(Step(minimal_header(header_at, Height(first - 1), in_force), members))
        in_force = members
    if in_force is None:
        raise Unprovable(f"there is no member set for height {target}")
    return TrustPath(tuple(steps), minimal_header(header_at, target, in_force))


def verify_path(genesis: Genesis, path: TrustPath, verify: Verifier = crypto.verify) -> Trusted:
    """Raises `Untrusted` unless:

    - all founders signed the genesis;
    - the heights increase, and every header has this chain's id and parameters;
    - every header names the member set of the step before it, and has exactly as many signatures by it as needed;
    - the header of each step names the step's member set as the next one.
    """
    (trusted,) = verify_headers(genesis, path.steps, (path.target,), verify)
    return trusted


def verify_headers(
    genesis: Genesis, steps: Sequence[Step], headers: Sequence[CertifiedHeader], verify: Verifier = crypto.verify
) -> list[Trusted]:
    """Verify several headers, in order of height, with the same steps. Raises `Untrusted`, as `verify_path`."""
    try:
        verify_genesis(genesis, verify)
    except InvalidGenesis as error:
        raise Untrusted(f"the genesis file is invalid: {error}") from error
    if len(steps) > STEPS_MAX:
        raise Untrusted(f"the path has {len(steps)} steps; the limit is {STEPS_MAX}")
    chain, members, predecessor = chain_id(genesis.body), genesis_members(genesis), predecessor_of(genesis.body)
    height = 0 if predecessor is None else predecessor.height
    parameters = parameters_digest(genesis.body.parameters)
    trusted: list[Trusted] = []
    remaining = deque(steps)
    for certified in headers:
        while remaining and remaining[0].certified.header.height < certified.header.height:
            step = remaining.popleft()
            _check(chain, parameters, members, height, step.certified, verify)
            if not step.next.members or step.next == members:
                raise Untrusted(f"the step at height {step.certified.header.height} does not change the member set")
            if step.certified.header.next_members != member_set_digest(step.next):
                raise Untrusted(f"the member set after height {step.certified.header.height} does not match its header")
            members, height = step.next, step.certified.header.height
        if trusted and certified.header.height <= trusted[-1].header.height:
            raise Untrusted(f"height {certified.header.height} does not come after the header before it")
        _check(chain, parameters, members, height, certified, verify)
        trusted.append(Trusted(chain, certified.header, members))
    if remaining:
        raise Untrusted(f"the last height does not come after height {remaining[0].certified.header.height}")
    return trusted


def minimal_header(
    header_at: Callable[[Height], CertifiedHeader | None], height: Height, members: MemberSet
) -> CertifiedHeader:
    """The header of this height with exactly as many signatures as needed. Raises `Unprovable`."""
    certified = header_at(height)
    if certified is None:
        raise Unprovable(f"this member does not store the header at height {height}; ask another member")
    # Members may have certificates with more signatures, but equal paths must have equal bytes.
    certificate = certified.certificate
    signatures = certificate.signatures[: signers_needed(members, certificate)]
    return CertifiedHeader(certified.header, replace(certificate, signatures=signatures))


def _check(
    chain: Digest, parameters: Digest, members: MemberSet, above: int, certified: CertifiedHeader, verify: Verifier
) -> None:
    header, certificate = certified.header, certified.certificate
    height = header.height
    if header.version != HEADER_VERSION:
        raise Untrusted(
            f"a header has version {header.version}, not {HEADER_VERSION}: use the Lepton release that created it"
        )
    if header.chain != chain or header.parameters != parameters:
        raise Untrusted(f"the header at height {height} does not belong to the genesis file's chain")
    if height <= above:
        raise Untrusted(f"height {height} does not come after height {above}")
    if header.members != member_set_digest(members):
        raise Untrusted(f"the member set in the header at height {height} does not match the trust path")
    if certificate.height != height or certificate.block != header_digest(header):
        raise Untrusted(f"the certificate at height {height} is for another block")
    needed = signers_needed(members, certificate)
    if len(certificate.signatures) != needed:
        raise Untrusted(f"height {height} has {len(certificate.signatures)} signatures, not {needed}")
    if reason := verify_final(chain, members, certificate, verify):
        raise Untrusted(f"height {height}: {reason}")
