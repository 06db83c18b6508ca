"""Members that run the real core with their valid keys, but change what it remembers or sends."""

from dataclasses import dataclass, field, replace
from functools import partial

from node.base.codec import decode
from node.base.types import OrgId
from node.core.averaging.chained import Advance, CheckpointWanted, Contribute, Effect, Send
from node.core.averaging.chained.messages import (
    Body,
    Confirmation,
    Hello,
    Message,
    Opening,
    Part,
    SealedTotal,
    Total,
    Wire,
    hash_of,
)
from tests.tools.chained_sums.algorithm import State
from tests.tools.chained_sums.network import Member, Network, signer_of
from tests.tools.entropy import SeededEntropy


@dataclass(eq=False)
class Hostile(Member):
    """Misbehaves at `rate` of its opportunities after the job's sum `first`, at most `budget` times."""

    rate: float = 1
    first: int = 0
    budget: int = 1
    sums: int = 0
    is_honest = False
    is_harmless = False
    """Whether the job must still end with the right result."""

    def strikes(self, network: Network) -> bool:
        """Whether to misbehave now."""
        strikes = self.budget > 0 and self.sums >= self.first and network.rng.random() < self.rate
        self.budget -= strikes
        return strikes

    def performs(self, network: Network, effect: Effect[State]) -> None:
        if isinstance(effect, Advance):
            self.sums = effect.state.sums + 1

    def signed(self, network: Network, peer: OrgId, message: Message, body: Body, piece: bytes = b"") -> list[bytes]:
        """`message` with another body, and a valid signature."""
        wire = Wire(network.setup(self.org, self.training_round), signer_of(self.org))
        return [send.message for send in wire.send(peer, message.signed.session, message.signed.step, body, [piece])]


class SplitsTotals(Hostile):
    """Sends one member another total."""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(total := message.signed.body, Total) and message.piece and self.strikes(network)):
            return [send.message]
        piece = network.rng.randbytes(len(message.piece))
        return self.signed(network, send.peer, message, replace(total, pieces=(hash_of(piece),)), piece)


class SplitsCheckpoints(Hostile):
    """Tells one member the opposite about its wish for a checkpoint."""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(total := message.signed.body, Total) and self.strikes(network)):
            return [send.message]
        body = replace(total, wants_checkpoint=not total.wants_checkpoint)
        return self.signed(network, send.peer, message, body, message.piece)


class SplitsHellos(Hostile):
    """Sends one member another nonce."""

    is_harmless = True

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(hello := message.signed.body, Hello) and self.strikes(network)):
            return [send.message]
        return self.signed(network, send.peer, message, replace(hello, nonce=network.rng.randbytes(32)))


class Frames(Hostile):
    """Claims another transcript, with receipts that say that its peers caused that."""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(part := message.signed.body, Part) and part.receipts and self.strikes(network)):
            return [send.message]
        receipts = tuple(replace(receipt, body=bytes(32)) for receipt in part.receipts)
        return self.signed(network, send.peer, message, replace(part, head=bytes(32), receipts=receipts), message.piece)


class Repeats(Hostile):
    """Restarts once it has seen a total, and always uses the same nonce."""

    is_harmless = True

    def boots(self, network: Network) -> SeededEntropy:
        entropy = SeededEntropy(0)
        entropy.bytes = bytes
        return entropy

    def performs(self, network: Network, effect: Effect[State]) -> None:
        super().performs(network, effect)
        if isinstance(effect, Advance) and self.strikes(network):
            network.crash(self.org)
            self.prepare(network)

    def prepare(self, network: Network) -> None:
        """Called before the repeat."""


class Steers(Repeats):
    """Repeats the sums with other words, to ask other questions."""

    is_harmless = False

    def prepare(self, network: Network) -> None:
        self.logs.clear()
        self.rows += "'"


class CutsShort(Repeats):
    """Asks for a checkpoint at the start of a repeat, and uses other words in the next round, whose log is empty."""

    is_harmless = False
    _cut_round: int | None = None

    def prepare(self, network: Network) -> None:
        self.logs.clear()
        self._cut_round = self.training_round

    def boots(self, network: Network) -> SeededEntropy:
        if self._cut_round == self.training_round:
            network.later(partial(network.feed, self.org, CheckpointWanted()), 0)
        elif self._cut_round is not None:
            self.rows += "'"
        return super().boots(network)


class WithholdsConfirmations(Hostile):
    """Lets only some members finish, and then restarts."""

    is_harmless = True

    def sends(self, network: Network, send: Send) -> list[bytes]:
        if isinstance(decode(Message, send.message).signed.body, Confirmation) and self.strikes(network):
            network.later(partial(network.crash, self.org), 30 * network.delay_ms)
            return []
        return [send.message]


@dataclass(eq=False)
class Replays(Hostile):
    """Precedes a message with a damaged or earlier one, which may have been for another member or round."""

    history: list[bytes] = field(default_factory=list)
    is_harmless = True

    def sends(self, network: Network, send: Send) -> list[bytes]:
        self.history.append(send.message)
        if not self.strikes(network):
            return [send.message]
        extra = bytearray(network.rng.choice(self.history))
        if network.rng.random() < 0.3:
            extra[network.rng.randrange(len(extra))] ^= 1 << network.rng.randrange(8)
        return [bytes(extra), send.message]


@dataclass(eq=False)
class ChoosesLast(Hostile):
    """Withholds its openings, reads the total, restarts without its log, and sends other words under its old seed."""

    _withheld: int | None = None
    """The sum whose openings it withholds."""
    _seed: bytes = b""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        if not isinstance(decode(Message, send.message).signed.body, Opening):
            return [send.message]
        if self._withheld is None and self.strikes(network):
            self._withheld = self.sums
        return [] if self._withheld == self.sums else [send.message]

    def performs(self, network: Network, effect: Effect[State]) -> None:
        if isinstance(effect, Contribute):
            self.sums = effect.state.sums
            # Earlier sums must be repeated as they were.
            if self.sums == self._withheld:
                self._withheld = None
                self.cheat(network)
        elif isinstance(effect, Advance) and effect.state.sums == self._withheld and self.budget >= 0:
            network.oracles.read(self, effect.state, effect.total)
            self.budget = -1
            self._seed = self.chain._attempt._seed
            network.crash(self.org)
            self.logs.clear()

    def cheat(self, network: Network) -> None:
        """Called before it repeats the sum that it has read."""
        self.rows += "'"
        self.chain._attempt._seed_for = lambda words: self._seed


class ChoosesSeed(ChoosesLast):
    """Repeats its masked words, but with another seed, which gives another total."""

    def cheat(self, network: Network) -> None:
        attempt = self.chain._attempt
        total = attempt._total

        def with_other_seed(*fields: object) -> Total:
            attempt._seed = network.rng.randbytes(32)
            return total(*fields)

        attempt._total = with_other_seed


class SplitsCommitments(Hostile):
    """Sends one member another commitment."""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(total := message.signed.body, SealedTotal) and self.strikes(network)):
            return [send.message]
        body = replace(total, commitment=network.rng.randbytes(32))
        return self.signed(network, send.peer, message, body, message.piece)


class OpensOtherSeed(Hostile):
    """Opens another seed than it committed to."""

    def sends(self, network: Network, send: Send) -> list[bytes]:
        message = decode(Message, send.message)
        if not (isinstance(opening := message.signed.body, Opening) and self.strikes(network)):
            return [send.message]
        piece = network.rng.randbytes(network.rng.choice((32, 32, 31, 0)))
        return self.signed(network, send.peer, message, replace(opening, pieces=(hash_of(piece),)), piece)


HOSTILE = (
    SplitsTotals,
    SplitsCheckpoints,
    SplitsHellos,
    Frames,
    Repeats,
    Steers,
    CutsShort,
    WithholdsConfirmations,
    Replays,
)
LAST_SENDERS = (ChoosesLast, ChoosesSeed, SplitsCommitments, OpensOtherSeed)
"""Those that attack only sealed sums."""
