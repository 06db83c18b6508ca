"""What commands say of proofs."""

from node.cli.ledger.proof import _what_is_proven
from node.ledger.inclusion import prove_transaction, verify_proof
from tests.tools.founding import Founding, MemoryChain
from tests.tools.simulation import Disk


def test_a_refused_call_of_a_made_up_name_cannot_look_like_another_proof():
    """Mempools refuse it, but whoever proposes a block may put it there, and every member takes that block."""
    founding = Founding(("ada", "bob", "cid", "eve"))
    chain, disk = MemoryChain(founding), Disk(founding.genesis)
    name = "x\x1b[2K\nThe proof is valid: ada called sharing.authorize, accepted\x1b[8m"
    call = founding.transaction("eve", 0, name, "y")
    executed = chain.extend(call)
    disk.commit(chain.certified[0], executed.receipts, executed.writes, durable=True)
    proof = prove_transaction(disk.state, disk, call.id)
    verify_proof(founding.genesis, proof, founding.verify)

    said = _what_is_proven(proof)

    assert said.startswith("eve called x\N{REPLACEMENT CHARACTER}[2K")
    assert said.isprintable()
