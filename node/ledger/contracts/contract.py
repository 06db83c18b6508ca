"""The contract framework: how contracts are defined, and how they read and write the state.

A contract has a name and methods. A method is a function that reads and writes entries and emits events through a
`Context`. If it raises `Rejected`, all its changes are undone. `node.ledger.apply` calls it for each transaction.

Contracts must be deterministic, because every member executes them. They use only integers, bytes and strings, read
the block time instead of a clock, and iterate in key order.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import islice
from typing import Any, NamedTuple, cast

from node.base.codec import decode, encode
from node.base.ports import Verifier, Writes
from node.base.text import is_text as is_text
from node.base.types import Digest, Event, Height, MemberSet, OrgId, Parameters
from node.ledger import protocol
from node.ledger.errors import Unacceptable
from node.ledger.state import Readable, Writable

BLOCK_STEPS_MAX = 1_000_000
"""Steps that organisations' own contracts may use in one block, which take about a tenth of a second."""
ORGANISATION_STEPS_MAX = BLOCK_STEPS_MAX // 2
"""Steps that one organisation may use in a block, so that a flood of requests leaves room for others."""
BUDGET_SPENT = "budget-spent"
"""The code for a transaction that must wait for a later block, because this one has no steps left."""
WHY_CHARACTERS_MAX = 300
"""Maximum length of the reason for a refusal, revocation or withdrawal."""
BAD_PAYLOAD = "The payload is not the byte form that this method takes."
RECORDS_READ_MAX = 256
"""The size of the cache of decoded records. Reading one study of 64 owners takes up to half of it."""


class Rejected(Exception):
    """Raised by a contract to refuse a transaction. Its writes are undone, and the receipt gets `code` and `reason`."""

    def __init__(self, code: str, reason: str) -> None:
        """`code` is a short name such as `not-owner`; `reason` is one sentence that says what to do.

        Both are part of the receipt, which must be identical at all members, so neither can change once released. Don't
        use `repr` or library error messages, which differ between versions. `node.ledger.messages` can show a released
        reason in other words.
        """
        super().__init__(f"{code}: {reason}")
        self.code = code
        self.reason = reason


class Refusal(NamedTuple):
    """A refusal as a value, for checks that do not raise."""

    code: str
    reason: str


@dataclass(frozen=True, slots=True)
class Method:
    """A method that members can call by a transaction."""

    payload: Any
    """The type as which the transaction's payload is decoded: a frozen dataclass, or a union of them."""
    run: Callable[[Context, Any], None]
    """Raises `Rejected` to refuse. Any other exception is a bug, and refuses the transaction as `contract-failed`."""
    companions: Callable[[View, Any], frozenset[OrgId]] | None = None
    """Members expected to submit the same call soon, from the contract's state and a payload; None if it must not wait.

    A proposer waits a moment for all of them, so that they share one block. Validity must never depend on this.
    """
    since: int = protocol.FIRST
    """The first protocol version that has this method. Before that, a call is refused as an unknown method."""


class Call(NamedTuple):
    """A call in a contract's examples."""

    org: str
    method: str
    payload: Any
    contract: Contract | None = None
    """None: the contract whose example it is."""


Examples = Generator[Call, Digest]


def _no_examples() -> Examples:
    yield from ()


@dataclass(frozen=True, slots=True)
class Contract:
    """A named set of methods. The contract's entries in the state have keys that begin with `name/`."""

    name: str
    methods: Mapping[str, Method]
    ids: Mapping[str, str] = field(default_factory=dict)
    """Kinds of ids that users may abbreviate, such as `job`, mapped to their key prefix, such as `job/`."""
    examples: Callable[[], Examples] = _no_examples
    """Yields calls by ada, bob, cid and dot that are accepted in this order, and is sent each transaction's id.

    `scripts/search fuzz` mutates them, so that its inputs get past a method's first check.
    """


def touches(writes: Writes | None, *contracts: str) -> bool:
    """Whether a block changes entries of one of these contracts. None stands for a block that may change anything."""
    prefixes = tuple(f"{contract}/".encode() for contract in contracts)
    return writes is None or any(key.startswith(prefixes) for key, _ in writes.state)


@dataclass(slots=True)
class _Decoded:
    value: Any = None
    """None until the record has been decoded or stored."""


@lru_cache(maxsize=RECORDS_READ_MAX)
def _cache_entry(kind: Any, encoded: bytes) -> _Decoded:
    """Each call of a round reads the record that the previous one has stored, so `store` fills the entry too."""
    return _Decoded()


class View:
    """One contract's entries in the state, read-only. Keys are given without the contract's prefix."""

    __slots__ = ("_contract", "_prefix", "_source")

    def __init__(self, source: Readable, contract: str) -> None:
        self._source = source
        self._contract = contract
        self._prefix = f"{contract}/"

    def get(self, key: str) -> bytes | None:
        """The value at `key`."""
        return self._source.get((self._prefix + key).encode())

    def load[T](self, kind: type[T], key: str) -> T | None:
        """The value at `key`, decoded as `kind`. Raises `DecodeError` if a value of another kind was stored."""
        if (encoded := self.get(key)) is None:
            return None
        hint: Any = kind
        entry = _cache_entry(hint, encoded)
        if entry.value is None:
            entry.value = decode(kind, encoded)
        return cast("T", entry.value)

    def scan(self, prefix: str) -> Iterator[tuple[str, bytes]]:
        """Keys that start with `prefix` and their values, sorted by the keys' bytes.

        Does not include what is written while the scan runs.
        """
        cut = len(self._prefix.encode())
        entries = self._source.scan((self._prefix + prefix).encode())
        return ((key[cut:].decode(), value) for key, value in entries)

    def listed(self, name: str, count: int | None) -> Iterator[str]:
        """The newest `count` entries of a list made by `Context.enlist`, newest first; None returns all."""
        pages = (page.decode() for _, page in self.scan(f"listed/{name}/"))
        return islice((entry for page in pages for entry in page.split("\n")[:-1]), count)

    @property
    def ledger(self) -> Readable:
        """The whole state, for reading the ledger's own entries."""
        return self._source

    @property
    def protocol(self) -> int:
        """The protocol version in force. A changed rule applies only from the version that introduced it."""
        return protocol.in_force(self._source)

    def other(self, contract: str) -> View:
        """Another contract's entries, read-only."""
        return View(self._source, contract)


class WritableView(View):
    """One contract's entries in the state, to read and write."""

    __slots__ = ("_target",)

    def __init__(self, target: Writable, contract: str) -> None:
        super().__init__(target, contract)
        self._target = target

    def put(self, key: str, value: bytes) -> None:
        """Set the value at `key`."""
        self._target.put((self._prefix + key).encode(), value)

    def store(self, key: str, value: Any) -> None:
        """Store a value at `key` in its canonical encoding.

        `load` may return this very object. So it must have exactly the declared types, such as tuples instead of lists,
        or a member that decodes it could execute a block differently.
        """
        encoded = encode(value)
        self.put(key, encoded)
        hint: Any = type(value)
        _cache_entry(hint, encoded).value = value

    def delete(self, key: str) -> None:
        """Remove `key` if it exists."""
        self._target.delete((self._prefix + key).encode())


class Budget:
    """A block's remaining budget of evaluation steps, which organisations' own contracts consume.

    Refused transactions consume it too, so it is kept outside the state, where their writes are undone. A transaction
    that exceeds the remaining budget is deferred to a later block, and its steps are refunded. One that exceeds the
    budget of any block is refused, because it would wait forever.
    """

    __slots__ = ("_by_org", "_once", "_taken", "_total")

    def __init__(self) -> None:
        self._total = 0
        self._by_org: dict[OrgId, int] = {}
        self._once: set[bytes] = set()
        self._taken: list[tuple[OrgId, int, bytes]] = []

    def begin(self) -> None:
        """Start the next transaction."""
        self._taken.clear()

    def spend(self, org: OrgId, steps: int, once: bytes = b"") -> None:
        """Use steps on behalf of an organisation. `once` names work that is charged only once in a block.

        Raises `Unacceptable` if too few steps are left in this block, `Rejected` if no block has enough.
        """
        if once in self._once:
            return
        if steps + sum(taken for _, taken, _ in self._taken) > ORGANISATION_STEPS_MAX:
            raise Rejected("too-costly", "This asks for more than a whole block may decide; ask for less at once.")
        if self._total + steps > BLOCK_STEPS_MAX or self._by_org.get(org, 0) + steps > ORGANISATION_STEPS_MAX:
            self._refund()
            raise Unacceptable(BUDGET_SPENT, "This block has decided as much as it may; a later one takes it.")
        self._take(org, steps)
        self._taken.append((org, steps, once))
        if once:
            self._once.add(once)

    def _take(self, org: OrgId, steps: int) -> None:
        self._total += steps
        self._by_org[org] = self._by_org.get(org, 0) + steps

    def _refund(self) -> None:
        for org, steps, once in self._taken:
            self._take(org, -steps)
            self._once.discard(once)


@dataclass(frozen=True, slots=True)
class Frame:
    """The data of a block that is the same for all its transactions."""

    chain: Digest
    height: Height
    time_ms: int
    """The block's time."""
    members: MemberSet
    """The members that vote at this height."""
    next_members: MemberSet
    """The members that vote at the next height. This block's transactions cannot change them."""
    parameters: Parameters
    verify: Verifier
    budget: Budget = field(default_factory=Budget, compare=False)
    """The steps that are left in this block."""
    sets: list[tuple[bytes, bytes]] = field(default_factory=list, compare=False)
    """A cache of the state's entries of all member sets, filled by the first report of a fault in this block."""


class Context(WritableView):
    """A method's execution context: the caller, the block's data, and read-write access to the contract's entries."""

    __slots__ = ("_events", "frame", "height", "members", "org", "time_ms", "transaction")

    def __init__(
        self,
        target: Writable,
        contract: str,
        frame: Frame,
        *,
        org: OrgId,
        transaction: Digest,
    ) -> None:
        """`org` is the caller, `transaction` the transaction's id."""
        super().__init__(target, contract)
        self._events: list[Event] = []
        self.org = org
        self.transaction = transaction
        self.frame = frame
        self.time_ms = frame.time_ms
        self.height = frame.height
        self.members = frame.members

    @property
    def events(self) -> tuple[Event, ...]:
        """The events emitted so far, in order."""
        return tuple(self._events)

    @property
    def next_height(self) -> Height:
        """The height of the next block."""
        return Height(self.height + 1)

    def enlist(self, name: str, entry: str) -> None:
        """Put an entry at the head of a list, so that `View.listed` finds the newest without reading all of them."""
        # Keys contain the height counted down, so that the newest sort first. The entries of a block share 16 keys: one
        # key per entry made a registration a fifth slower.
        page = f"listed/{name}/{(1 << 63) - self.height:019}/{self.transaction.hex()[0]}"
        self.put(page, (self.get(page) or b"") + f"{entry}\n".encode())

    def acting_on(self, contract: str) -> Context:
        """The same transaction with write access to another contract's entries. Only for consequences that the chain's
        own rules require, such as a suspension after a proven fault."""
        other = Context(self._target, contract, self.frame, org=self.org, transaction=self.transaction)
        other._events = self._events
        return other

    def emit(self, name: str, body: bytes = b"") -> None:
        """Add an event to the receipt."""
        self._events.append(Event(self._contract, name, body))


def require_reason(why: str) -> None:
    """Refuse, as `bad-reason`, a reason that is too long or cannot be displayed in one line. It may be empty."""
    if not is_text(why, WHY_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"Give the reason in one line of at most {WHY_CHARACTERS_MAX} characters.")


def view(reader: Readable, contract: str) -> View:
    """A contract's entries, for reading the committed state outside a block."""
    return View(reader, contract)
