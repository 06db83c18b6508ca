"""Verifies a stored chain offline by replaying every block from the genesis file.

Blocks, certificates, receipts, the transaction index, the state and its tree are all compared with the results.
"""

from collections.abc import Callable
from functools import partial

from node.base import crypto
from node.base.codec import encode
from node.base.ports import Verifier
from node.base.types import CEL_VERSION, Block, Certificate, CertifiedBlock, Digest, Genesis, Height, chain_id
from node.ledger.errors import ChainBroken, InvalidGenesis
from node.ledger.genesis import genesis_writes, verify_genesis
from node.ledger.memory import MemoryState
from node.ledger.pruned import verify_pruned
from node.ledger.replay import follow
from node.ledger.stored import StoredBlock, StoredChain, Verified, check_counts, check_rows, read_stored, stored_as
from node.ledger.tree import state_root, tree_rows


def verify_chain(
    genesis: Genesis,
    stored: StoredChain,
    verify: Verifier = crypto.verify,
    progress: Callable[[int], None] = lambda height: None,
    *,
    cel_version: str = CEL_VERSION,
) -> Verified:
    """Execute the whole chain again. Raises `ChainBroken` with the first height at which something differs.

    Height 0 stands for the genesis; a difference in the stored state is reported at the newest height. `cel_version` is
    the installed version; raises `OtherCel` at the first height that needs another one. `progress` is called with each
    verified height.
    """
    try:
        verify_genesis(genesis, verify)
    except InvalidGenesis as error:
        raise ChainBroken(0, f"the genesis file is invalid: {error}") from error
    replay = _Replay(genesis, verify, cel_version)
    if read_stored(0, stored.chain_id) != replay.chain:
        raise ChainBroken(0, "the database belongs to another genesis file")
    if read_stored(0, stored.base) != 1:
        return verify_pruned(genesis, stored, verify, progress)
    height = read_stored(0, stored.height)
    for at in range(1, height + 1):
        stored_block = read_stored(at, partial(stored.stored_block, at))
        if stored_block is None:
            raise ChainBroken(at, "the block is missing")
        for index, id_ in enumerate(replay.execute(at, stored_block)):
            if read_stored(at, partial(stored.stored_position, id_)) != (at, index):
                raise ChainBroken(at, "the transaction index does not match the block")
        progress(at)
    check_counts(height, read_stored(height, stored.stored_counts), height, replay.transactions)
    check_rows(height, "state", stored.stored_state, sorted(replay.state.values.items()))
    check_rows(height, "state tree", stored.stored_tree, tree_rows(sorted(replay.state.pages.items())))
    return Verified(Height(height), replay.parent, state_root(replay.state), replay.transactions)


class _Replay:
    """Executes the chain on a state in memory."""

    def __init__(self, genesis: Genesis, verify: Verifier, cel_version: str) -> None:
        self.chain = chain_id(genesis.body)
        self.parent = self.chain
        self.state = MemoryState()
        self.state.apply(genesis_writes(genesis))
        self.transactions = 0
        self._verify = verify
        self._cel_version = cel_version

    def execute(self, height: int, stored: StoredBlock) -> tuple[Digest, ...]:
        """Execute a block and compare the results with what is stored. Returns its transactions' ids."""
        block = stored_as(height, Block, stored.block, "block")
        certificate = stored_as(height, Certificate, stored.certificate, "certificate")
        certified = CertifiedBlock(block, certificate)
        executed = follow(self.state, self.chain, self.parent, certified, self._verify, self._cel_version)
        if stored.digest != block.digest:
            raise ChainBroken(height, "the stored digest does not match the block")
        if stored.receipts != tuple(encode(receipt) for receipt in executed.receipts):
            raise ChainBroken(height, "the receipts do not match the result of executing the block")
        self.state.apply(executed.writes)
        self.parent = block.digest
        self.transactions += len(block.transactions)
        return tuple(transaction.id for transaction in block.transactions)
