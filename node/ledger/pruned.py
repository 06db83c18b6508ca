"""Verifies a stored chain whose oldest blocks are missing, because it was pruned or began with a snapshot.

Such a chain cannot be executed again from the genesis. Instead, a trust path proves its head, the state must match the
head's header, and every stored block and header must have a valid certificate and be linked to the head by digests.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from node.base import crypto
from node.base.ports import Verifier, Writes
from node.base.types import (
    Block,
    Certificate,
    CertifiedBlock,
    CertifiedHeader,
    Digest,
    Genesis,
    Header,
    Height,
    MemberSet,
    Receipt,
    chain_id,
    header_digest,
    member_set_digest,
)
from node.ledger import system
from node.ledger.certificates import verify_final
from node.ledger.errors import ChainBroken, Unprovable, Untrusted
from node.ledger.light_client import build_path, verify_path
from node.ledger.memory import MemoryState
from node.ledger.snapshot import check_body
from node.ledger.state import Readable
from node.ledger.stored import StoredChain, Verified, check_counts, check_rows, read_stored, stored_as
from node.ledger.tree import hashed, subtree, tree_rows, updated

_WRONG_STATE = "the state does not match the latest block's state root"


def verify_pruned(
    genesis: Genesis,
    stored: StoredChain,
    verify: Verifier = crypto.verify,
    progress: Callable[[int], None] = lambda height: None,
) -> Verified:
    """Verify everything that is stored. Raises `ChainBroken` with the height of the first error found."""
    chain = chain_id(genesis.body)
    height, base = read_stored(0, stored.height), read_stored(0, stored.base)
    if read_stored(0, stored.chain_id) != chain:
        raise ChainBroken(0, "the database belongs to another genesis file")
    if not 1 <= base <= height:
        raise ChainBroken(height, f"the stored block range, {base} to {height}, is invalid")
    state, root = _state(height, stored)
    blocks = _StoredBlocks(chain, stored, list(_sets(height, state)), verify)
    try:
        path = build_path(blocks.sets, blocks.certified_header, Height(height))
        trusted = verify_path(genesis, path, verify)
    except (Untrusted, Unprovable) as error:
        raise ChainBroken(height, f"the latest block cannot be verified from the genesis: {error}") from error
    if trusted.header.state_root != root:
        raise ChainBroken(height, _WRONG_STATE)
    check_rows(height, "state tree", stored.stored_tree, tree_rows(sorted(state.pages.items())))
    transactions = blocks.check_from(base, height, header_digest(trusted.header), progress)
    blocks.check_headers_below(base)
    check_counts(height, read_stored(height, stored.stored_counts), height - base + 1, transactions)
    return Verified(Height(height), header_digest(trusted.header), root, transactions, Height(base))


def verify_state(stored: StoredChain) -> None:
    """Compare the state and its tree with the latest block. Keeps only hashes in memory. Raises `ChainBroken`."""
    height = read_stored(0, stored.height)
    tree = subtree(0, 0, sorted(dict(read_stored(height, lambda: hashed(stored.stored_state()))).items()))
    head = read_stored(height, lambda: stored.stored_block(height))
    if head is not None and stored_as(height, Block, head.block, "block").header.state_root != tree.root:
        raise ChainBroken(height, _WRONG_STATE)
    pages = ((number, page) for number, page in tree.pages if page is not None)
    check_rows(height, "state tree", stored.stored_tree, tree_rows(pages))


def verify_heights(stored: StoredChain, state: Readable, heights: range) -> None:
    """Verify the blocks and pruned headers at some heights, without executing them. Raises `ChainBroken`.

    The member sets come from `state`, so this finds damage, but not a forgery.
    """
    base = read_stored(0, stored.base)
    blocks = _StoredBlocks(Digest(stored.chain_id()), stored, _sets(heights.start, state), crypto.verify)
    for height in range(heights.start, min(base, heights.stop)):
        if read_stored(height, partial(stored.stored_block, height)) is not None:
            raise ChainBroken(height, "a block is stored in the pruned range")
        if (certified := blocks.certified_header(Height(height))) is not None:
            blocks.check_certificate(height, certified)
    top = heights[-1]
    if top < base:
        return
    if (last := blocks.certified_header(Height(top))) is None:
        raise ChainBroken(top, "the block is missing")
    blocks.check_from(max(base, heights.start), top, header_digest(last.header), lambda done: None)


def _state(height: int, stored: StoredChain) -> tuple[MemoryState, Digest]:
    """The stored state, with root and tree computed from it."""
    changes = tuple(read_stored(height, lambda: list(stored.stored_state())))
    state = MemoryState()
    tree = updated(state, changes)
    state.apply(Writes(changes, tree.pages, tree.top_levels))
    return state, tree.root


def _sets(height: int, state: Readable) -> list[tuple[Height, MemberSet]]:
    try:
        return list(system.set_history(state))
    except ValueError as error:
        raise ChainBroken(height, f"the history of member sets in the state is damaged: {error}") from error


@dataclass(frozen=True, slots=True)
class _StoredBlocks:
    """Reads and verifies stored blocks and headers."""

    chain: Digest
    stored: StoredChain
    sets: list[tuple[Height, MemberSet]]
    verify: Verifier

    def certified_header(self, height: Height) -> CertifiedHeader | None:
        """The header of a whole or a pruned block."""
        if (block := self.block(height)) is not None:
            return CertifiedHeader(block[0].block.header, block[0].certificate)
        row = read_stored(height, lambda: self.stored.stored_header(height))
        if row is None:
            return None
        header, certificate = row
        return CertifiedHeader(
            stored_as(height, Header, header, "header"), stored_as(height, Certificate, certificate, "certificate")
        )

    def block(self, height: int) -> tuple[CertifiedBlock, tuple[Receipt, ...], bytes] | None:
        """A whole block, its receipts, and its stored digest."""
        row = read_stored(height, lambda: self.stored.stored_block(height))
        if row is None:
            return None
        block = stored_as(height, Block, row.block, "block")
        certificate = stored_as(height, Certificate, row.certificate, "certificate")
        receipts = tuple(stored_as(height, Receipt, receipt, "receipt") for receipt in row.receipts)
        return CertifiedBlock(block, certificate), receipts, row.digest

    def check_from(self, base: int, height: int, head: Digest, progress: Callable[[int], None]) -> int:
        """Verify all blocks from the head down to `base`. Returns the number of their transactions."""
        expected, transactions = head, 0
        for at in range(height, base - 1, -1):
            loaded = self.block(at)
            if loaded is None:
                raise ChainBroken(at, "the block is missing")
            certified, receipts, digest = loaded
            if certified.block.digest != expected or digest != expected or certified.block.header.height != at:
                raise ChainBroken(at, "the block does not match the digest that later blocks commit to")
            try:
                check_body(certified, receipts)
            except Untrusted as error:
                raise ChainBroken(at, str(error)) from error
            self.check_certificate(at, CertifiedHeader(certified.block.header, certified.certificate))
            self._check_index(at, certified, receipts)
            expected = certified.block.header.parent
            transactions += len(receipts)
            progress(height - at + 1)
        below = self.certified_header(Height(base - 1)) if base > 1 else None
        if below is not None and header_digest(below.header) != expected:
            raise ChainBroken(base - 1, "the header does not match the next block's parent digest")
        return transactions

    def check_headers_below(self, base: int) -> None:
        """Verify the headers of pruned blocks: their certificates, and the links between neighbours."""
        above: Header | None = None
        for height in reversed(read_stored(base, lambda: list(self.stored.stored_header_heights()))):
            if not 1 <= height < base:
                raise ChainBroken(height, "a pruned header is stored outside the pruned range")
            certified = self.certified_header(Height(height))
            assert certified is not None, "its height was listed"
            self.check_certificate(height, certified)
            linked = above is not None and above.height == height + 1
            if linked and above is not None and above.parent != header_digest(certified.header):
                raise ChainBroken(height, "the header does not match the next block's parent digest")
            above = certified.header

    def check_certificate(self, height: int, certified: CertifiedHeader) -> None:
        """Verify that the members of this height have certified the header."""
        members = [members for first, members in self.sets if first <= height]
        header, certificate = certified.header, certified.certificate
        if not members or header.members != member_set_digest(members[-1]) or header.height != height:
            raise ChainBroken(height, "the header has the wrong member set for its height")
        if certificate.height != height or certificate.block != header_digest(header):
            raise ChainBroken(height, "the certificate is not for this block")
        if reason := verify_final(self.chain, members[-1], certificate, self.verify):
            raise ChainBroken(height, reason)

    def _check_index(self, height: int, certified: CertifiedBlock, receipts: tuple[Receipt, ...]) -> None:
        for index, transaction in enumerate(certified.block.transactions):
            position = read_stored(height, lambda id_=transaction.id: self.stored.stored_position(id_))  # type: ignore[misc]
            if position != (height, index) or receipts[index].transaction != transaction.id:
                raise ChainBroken(height, "the transaction index does not match the block")
