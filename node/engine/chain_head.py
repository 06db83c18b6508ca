"""Builds and executes candidates for the next block on top of the committed state."""

from collections.abc import Iterable

from node.base.ports import ChainReader, StateReader, Verifier
from node.base.types import (
    Block,
    Certificate,
    CertifiedBlock,
    Digest,
    Genesis,
    Height,
    Instant,
    MemberSet,
    OrgId,
    Transaction,
    certificate_digest,
    chain_id,
    predecessor_of,
    transactions_root,
)
from node.ledger import protocol, system
from node.ledger.apply import Executed, Position, build_block, execute_block, members_at_head
from node.ledger.certificates import verify_final
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.errors import Diverged, InvalidBlock
from node.ledger.signers import key_in_force
from node.ledger.tree import state_root

EXECUTED_MAX = 8
"""Executed blocks in memory at one height."""


class ChainHead:
    """The last committed block, and the executed candidates for the next one."""

    def __init__(
        self, *, org: OrgId, genesis: Genesis, state: StateReader, chain: ChainReader, verify: Verifier
    ) -> None:
        self.chain_id = chain_id(genesis.body)
        self.parameters = genesis.body.parameters
        self._is_successor = predecessor_of(genesis.body) is not None
        self._org = org
        self._state = state
        self._verify = verify
        self._executed: dict[Digest, Executed] = {}
        self._bodies: dict[Digest, dict[Digest, Transaction]] = {}
        """The transactions of these blocks by id, because a peer may request thousands at once."""
        self._last: CertifiedBlock | None = None
        self.diverged_at: Height | None = None
        """The height of the next block, if it is certified and executing it gives another result here."""
        self.height = Height(0)
        self._chain = chain
        self.base = chain.base()
        self.digest = self.chain_id
        self.time_ms = genesis.body.time_ms
        self._entries = view(state, membership.NAME)
        self._epoch = -1
        self._load_members()
        self.state_root = state_root(state)
        if chain.height() > 0:
            last = chain.block(chain.height())
            assert last is not None, "a chain has the block of its own height"
            self.advance(last)

    def advance(self, certified: CertifiedBlock) -> None:
        """Move to a block that has been committed."""
        header = certified.block.header
        self._last = certified
        self.diverged_at = None
        self._executed, self._bodies = {}, {}
        self.height, self.digest, self.time_ms = header.height, certified.block.digest, header.time_ms
        self._load_members()
        self.base = self._chain.base()
        # Do not read the database here: it may already be one block ahead.
        self.state_root = header.state_root

    def reload_base(self) -> None:
        """Reload the lowest unpruned height after pruning."""
        self.base = self._chain.base()

    @property
    def awaits_snapshot(self) -> bool:
        """Whether this member lacks the state that a refounding carried over. Blocks without it would reset budgets."""
        return self._is_successor and self.height == 0

    @property
    def certificate(self) -> Certificate | None:
        """The certificate of the last block; None at height 0."""
        return None if self._last is None else self._last.certificate

    def members_at(self, height: Height) -> MemberSet | None:
        """The member set of a height; None if this chain does not determine it yet."""
        if height <= self.height + 1:
            return system.members_at(self._state, height)
        # The next block applies a queued change, which is then in force at the block after it.
        is_known = height == self.height + 2 and not membership.has_queue(view(self._state, membership.NAME))
        return self.members if is_known else None

    def is_named(self, org: OrgId, height: Height) -> bool:
        """Whether the ledger records a fault of the organisation at this height or above."""
        prefix = f"evidence/fault/{org}/".encode()
        return any(int(key[len(prefix) :].split(b"/")[0]) >= height for key, _ in self._state.scan(prefix))

    @property
    def cel_version(self) -> str:
        """The CEL version that evaluates contract conditions in the next block."""
        return self._adopted or self.parameters.cel_version

    def _load_members(self) -> None:
        self._adopted = membership.cel_version_at(self._entries, Height(self.height + 1))
        self.protocol = protocol.in_force(self._state)
        self.members: MemberSet = members_at_head(self._state)
        self.has_pending_membership_change = membership.has_queue(self._entries)
        epoch = membership.epoch(self._entries)
        if epoch != self._epoch:
            self._epoch = epoch
            # Candidates also get the votes, so that they are not a block behind when they become members.
            orgs = (*self.members.orgs, *membership.candidates(self._entries))
            self.keys = {org: key for org in orgs if (key := key_in_force(self._state, org)) is not None}
            self.audience = tuple(sorted({*orgs} - {self._org}))

    def build(self, candidates: Iterable[Transaction], now: Instant, transactions_max: int) -> Executed:
        """Build and execute a new block of this member."""
        position = self._position(now.wall_ms, self._org)
        return self._keep(
            build_block(self._state, position, candidates, self._verify, transactions_max=transactions_max)
        )

    def execute(self, block: Block) -> Executed:
        """Execute a block, or return the earlier result. Raises `InvalidBlock`."""
        cached = self._executed.get(block.digest)
        # The digest covers the transactions by their root, so one digest is one block.
        if cached is not None and cached.block == block:
            return cached
        if block.header.height != self.height + 1:
            raise InvalidBlock(f"height {block.header.height} does not follow {self.height}")
        position = self._position(block.header.time_ms, block.header.author)
        return self._keep(execute_block(self._state, position, block, self._verify))

    def executed(self, digest: Digest) -> Executed | None:
        """The result of an earlier execution."""
        return self._executed.get(digest)

    def check_certified(self, certified: CertifiedBlock) -> Executed:
        """Verify the certificate of a fetched block and execute it. Raises `InvalidBlock`, `Diverged`."""
        certificate = certified.certificate
        if certificate.height != self.height + 1 or certificate.block != certified.block.digest:
            raise InvalidBlock("the certificate is for another block")
        reason = verify_final(self.chain_id, self.members, certificate, self._verify)
        if reason is not None:
            raise InvalidBlock(reason)
        block = certified.block
        try:
            return self.execute(block)
        except InvalidBlock as error:
            # The certificate covers only the header. A peer must not halt this member by attaching another body.
            body = (transactions_root(block.transactions), certificate_digest(block.last_certificate))
            if body != (block.header.transactions_root, block.header.last_certificate):
                raise
            self.diverged_at = certificate.height
            raise Diverged(error.reason) from error

    def find_transaction(self, id_: Digest) -> Transaction | None:
        """A transaction in one of the executed candidates."""
        for bodies in self._bodies.values():
            if (transaction := bodies.get(id_)) is not None:
                return transaction
        return None

    def _position(self, time_ms: int, author: OrgId) -> Position:
        return Position(
            chain=self.chain_id,
            height=Height(self.height + 1),
            time_ms=time_ms,
            parent=self.digest,
            last_certificate=self.certificate,
            author=author,
            members=self.members,
            parameters=self.parameters,
        )

    def _keep(self, executed: Executed) -> Executed:
        block = executed.block
        if len(self._executed) >= EXECUTED_MAX:
            oldest = next(iter(self._executed))
            del self._executed[oldest], self._bodies[oldest]
        self._executed[block.digest] = executed
        self._bodies[block.digest] = {transaction.id: transaction for transaction in block.transactions}
        return executed
