"""The ledger's own entries in the state, whose keys begin with `sys/`. No contract writes them.

============================  ==================================================================================
key                           value
============================  ==================================================================================
``sys/head``                  `Head`: height and time of the last block
``sys/members``               `Quorums`: the members that signed the last block, and those that sign the next
``sys/parameters``            `Parameters` of the chain
``sys/protocol``              int: the protocol version of the next block; absent at version 1
``sys/recent/<slot>``         `Root` of one of the last `ROOTS_MAX` blocks, by which a candidate shows that it has
                              caught up; written only while there are candidates
``sys/set/<height>``          `MemberSet` from that height on; written at height 1 and at every change
``sys/nonce/<organisation>``  `NonceWindow`; kept after the organisation's removal, to prevent replays
``sys/predecessor/<chain>``   empty; one for each earlier chain whose state a refounding carried over
============================  ==================================================================================
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache

from node.base.codec import decode
from node.base.types import NONCE_WINDOW, Digest, Height, MemberSet, OrgId, Parameters
from node.ledger.state import Readable

SYSTEM = "sys"
HEAD_KEY = b"sys/head"
MEMBERS_KEY = b"sys/members"
PARAMETERS_KEY = b"sys/parameters"
SET_PREFIX = b"sys/set/"
ROOT_PREFIX = b"sys/recent/"

ROOTS_MAX = 256
"""How many blocks a candidate may be behind when it shows that it is ready. A network of one member can make hundreds
of blocks a second, and the candidate's transaction takes a while."""

NONCE_STEP_MAX = 1 << 32
"""How far a nonce may jump. Without this limit, the thief of a node key could use up all nonces with one transaction,
and the member could never sign another."""

SETS_READ_MAX = 16
"""The size of the cache of decoded member sets."""

_MASK = (1 << NONCE_WINDOW) - 1


@dataclass(frozen=True, slots=True)
class Head:
    """Height and time of the newest block; before the first, 0 and the genesis's time."""

    height: Height
    time_ms: int


@dataclass(frozen=True, slots=True)
class Quorums:
    """The members that sign the last block (`head`) and the next one."""

    head: MemberSet
    next: MemberSet


@dataclass(frozen=True, slots=True)
class Root:
    """The state root after the block of this height."""

    height: Height
    state_root: Digest


@dataclass(frozen=True, slots=True)
class NonceWindow:
    """The nonces that an organisation has used: the highest, and a bitmap of the last `NONCE_WINDOW`."""

    highest: int = -1
    """-1 before the first."""
    used: bytes = bytes(NONCE_WINDOW // 8)
    """A bitmap, most significant bit first; the last bit is `highest`, the one before it `highest` - 1."""

    def refusal(self, nonce: int) -> tuple[str, str] | None:
        """Code and reason if `nonce` may not be used; None if it may."""
        if nonce < 0:
            return "bad-nonce", "A nonce must not be negative."
        back = self.highest - nonce
        if -back > NONCE_STEP_MAX:
            return "far-nonce", f"Nonce {nonce} is too far above the highest, {self.highest}; use the next one."
        if back >= NONCE_WINDOW:
            return "old-nonce", f"Nonce {nonce} is {NONCE_WINDOW} or more below the highest, {self.highest}."
        if back >= 0 and int.from_bytes(self.used, "big") >> back & 1:
            return "replay", f"Nonce {nonce} was used already; sign the transaction again with a new one."
        return None

    def using(self, nonce: int) -> NonceWindow:
        """The window after using `nonce`, for which `refusal` must be None."""
        used = int.from_bytes(self.used, "big")
        if nonce <= self.highest:
            return NonceWindow(self.highest, (used | 1 << self.highest - nonce).to_bytes(NONCE_WINDOW // 8, "big"))
        # Do not shift by a large jump, which would create a huge number.
        ahead = nonce - self.highest
        shifted = used << ahead & _MASK if ahead < NONCE_WINDOW else 0
        return NonceWindow(nonce, (shifted | 1).to_bytes(NONCE_WINDOW // 8, "big"))


def nonce_key(org: OrgId) -> bytes:
    """The key of an organisation's window."""
    return f"{SYSTEM}/nonce/{org}".encode()


def nonce_window(reader: Readable, org: OrgId) -> NonceWindow:
    """The organisation's window; an empty one before its first transaction."""
    value = reader.get(nonce_key(org))
    return NonceWindow() if value is None else decode(NonceWindow, value)


def head(reader: Readable) -> Head:
    """Height and time of the last block."""
    return decode(Head, _required(reader, HEAD_KEY))


def later_ms(reader: Readable, wall_ms: int) -> int:
    """The later of the last block's time and this member's clock: permissions must expire even without new blocks."""
    return max(head(reader).time_ms, wall_ms)


def quorums(reader: Readable) -> Quorums:
    """The members that signed the last block, and those that sign the next."""
    return _quorums(_required(reader, MEMBERS_KEY))


@lru_cache(maxsize=SETS_READ_MAX)
def _quorums(stored: bytes) -> Quorums:
    # Cached, because it is read several times in a block, seldom changes, and can be large.
    return decode(Quorums, stored)


def root_key(height: Height) -> bytes:
    """The key of the state root after this height. It is used again `ROOTS_MAX` blocks later."""
    return ROOT_PREFIX + b"%03d" % (height % ROOTS_MAX)


def root_at(reader: Readable, height: Height) -> Digest | None:
    """The state root after this height; None if that is too long ago, or there was no candidate then."""
    value = reader.get(root_key(height))
    root = None if value is None else decode(Root, value)
    return root.state_root if root is not None and root.height == height else None


def set_key(height: Height) -> bytes:
    """The key of the member set from this height on."""
    return SET_PREFIX + b"%020d" % height


def set_history(reader: Readable) -> Iterator[tuple[Height, MemberSet]]:
    """All member sets with their first heights, in order."""
    for key, value in reader.scan(SET_PREFIX):
        yield Height(int(key.removeprefix(SET_PREFIX))), decode(MemberSet, value)


def last_set_change(reader: Readable) -> Height | None:
    """The height of the block that named the newest member set; None if that is the set of the genesis."""
    keys = [key for key, _ in reader.scan(SET_PREFIX)]
    if len(keys) < 2:
        return None
    first_height = int(keys[-1].removeprefix(SET_PREFIX))
    return Height(first_height - 1)


def members_at(reader: Readable, height: Height) -> MemberSet | None:
    """The members at a height, which may be at most one above the newest block; None below height 1."""
    return members_among(reader.scan(SET_PREFIX), height)


def members_among(sets: Iterable[tuple[bytes, bytes]], height: Height) -> MemberSet | None:
    """The members at a height. `sets` are the state's entries below `SET_PREFIX`."""
    latest = None
    for key, value in sets:
        if key > set_key(height):
            break
        latest = value
    return None if latest is None else _member_set(latest)


@lru_cache(maxsize=SETS_READ_MAX)
def _member_set(stored: bytes) -> MemberSet:
    return decode(MemberSet, stored)


def predecessor_key(chain: Digest) -> bytes:
    """The key that exists if the state was carried over from this chain."""
    return f"{SYSTEM}/predecessor/{chain.hex()}".encode()


def parameters(reader: Readable) -> Parameters:
    """The chain's parameters."""
    return decode(Parameters, _required(reader, PARAMETERS_KEY))


def _required(reader: Readable, key: bytes) -> bytes:
    value = reader.get(key)
    assert value is not None, f"the state has no {key.decode()}: the genesis was not written to it"
    return value
