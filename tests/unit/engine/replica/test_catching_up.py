"""A replica that is behind: rows of fetched blocks, what of them is synced when, and agreement meanwhile."""

from dataclasses import replace

import pytest

from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import (
    BlocksRequest,
    BlocksResponse,
    CertifiedBlock,
    Digest,
    Height,
    Instant,
    LinkChanged,
    OrgId,
    PeerMessage,
    Signature,
    Tick,
    Tip,
    Transactions,
    transaction_signing_bytes,
)
from node.core.gossip.gossip import TIP_INTERVAL_MS
from node.engine.replica import (
    AppendVotes,
    BlockStored,
    CommitBlock,
    Effect,
    FlushBlocks,
    HaltAt,
    PeerFault,
    PeerSent,
    Pruned,
    Replica,
    Send,
    SnapshotApplied,
    Started,
    Submitted,
)
from node.engine.serving_quota import AHEAD_MS_MAX, WORK_PER_S
from node.ledger.tree import updated
from node.testing.signing import HashSigner, HeldSigners
from tests.tools.founding import Founding, MemoryChain
from tests.tools.simulation import Disk

NOW = Instant(1_000, 1_100_000)
BLOCKS = 5


class KeptDisk(Disk):
    """Whose oldest blocks may be pruned."""

    lowest = Height(1)

    def base(self) -> Height:
        return self.lowest


class Behind:
    """Member `dot` at height 0; the chain goes on to height 5 without it."""

    def __init__(self) -> None:
        self.chain = MemoryChain(Founding())
        for _ in range(BLOCKS):
            self.chain.extend()
        founding = self.chain.founding
        self.disk = KeptDisk(founding.genesis)
        self.replica = Replica(
            org=founding.members.orgs[-1],
            genesis=founding.genesis,
            keyring=HeldSigners((founding.node_signers[founding.members.orgs[-1]],)),
            verify=founding.verify,
            state=self.disk.state,
            chain=self.disk,
            vote_log=[],
            silence=self.disk.silence,
            nonce=Digest(bytes(32)),
        )
        self.ada = founding.members.orgs[0]
        self.effects: list[Effect] = []
        self.give(Started())
        self.give(LinkChanged(self.ada, True))

    def give(self, *inputs: object) -> list[Effect]:
        """Perform what the inputs lead to, commits included; returns the effects in order."""
        found: list[Effect] = []
        waiting = list(inputs)
        while waiting:
            for effect in self.replica.step(waiting.pop(0), now=NOW):
                found.append(effect)
                if isinstance(effect, CommitBlock):
                    self.disk.commit(effect.certified, effect.receipts, effect.writes, durable=effect.durable)
                    waiting.insert(0, BlockStored(effect.certified.block.header.height))
                if isinstance(effect, FlushBlocks):
                    self.disk.sync()
                if isinstance(effect, AppendVotes):
                    assert self.disk.is_synced
        return found

    def hear(self, message: object) -> list[Effect]:
        return self.give(PeerSent(self.ada, encode(message, PeerMessage)))

    def hear_tip(self) -> list[Effect]:
        return self.hear(Tip(Height(BLOCKS), self.chain.certified[-1].block.digest))


def commits(effects: list[Effect]) -> list[tuple[int, bool]]:
    return [(e.certified.block.header.height, e.durable) for e in effects if isinstance(e, CommitBlock)]


def test_only_the_last_block_of_a_row_is_synced_and_agreement_starts_after_it():
    behind = Behind()
    asked = behind.hear_tip()
    assert [decode(PeerMessage, e.message) for e in asked if isinstance(e, Send)] == [BlocksRequest(Height(1), BLOCKS)]

    effects = behind.hear(BlocksResponse(Height(1), tuple(behind.chain.certified)))

    assert commits(effects) == [(1, False), (2, False), (3, False), (4, False), (5, True)]
    assert not any(isinstance(effect, FlushBlocks) for effect in effects)
    assert (behind.replica.height, behind.replica.state_root) == (
        BLOCKS,
        behind.chain.certified[-1].block.header.state_root,
    )


def test_one_member_that_claims_a_height_does_not_make_this_one_behind():
    behind = Behind()
    high = Tip(Height(1 << 40), Digest(bytes(32)))
    bob, cid = behind.chain.founding.members.orgs[1:3]
    found = []
    for peer, tip in ((behind.ada, high), (bob, Tip(Height(0), behind.chain.founding.chain)), (cid, high)):
        behind.give(LinkChanged(peer, True), PeerSent(peer, encode(tip, PeerMessage)))
        found.append(behind.replica.is_behind(1))

    # Of one that is alone there is nobody to hold it against.
    assert found == [True, False, True]


def test_nobody_is_blamed_for_a_key_that_came_into_force_without_this_member():
    behind = Behind()
    founding = behind.chain.founding
    entry = founding.transaction(behind.ada, 1, "sharing", "register", b"")
    signature = HashSigner(b"ada's newer key").sign(transaction_signing_bytes(entry.body))
    anew = Transactions((replace(entry, signature=Signature(signature)).encoded,))

    before = [effect for effect in behind.hear(anew) if isinstance(effect, PeerFault)]
    behind.hear_tip()
    other = Transactions((replace(entry, signature=Signature(signature[::-1])).encoded,))
    after = [effect for effect in behind.hear(other) if isinstance(effect, PeerFault)]

    assert (len(before), len(after)) == (1, 0)
    assert behind.replica.pending == 0


def test_a_row_that_turns_false_is_synced_before_anything_is_signed_on_it():
    behind = Behind()
    waiting = behind.chain.founding.transaction(behind.ada, 1, "sharing", "register", b"")
    behind.hear_tip()
    good = behind.chain.certified
    other = behind.chain.founding.certificate(good[0].block.digest, 3)
    row = (*good[:2], CertifiedBlock(good[2].block, other), *good[3:])

    effects = behind.hear(BlocksResponse(Height(1), row))
    later = behind.give(Submitted((waiting,)))

    assert commits(effects) == [(1, False), (2, False)]
    kinds = [type(effect) for effect in effects if isinstance(effect, CommitBlock | FlushBlocks | PeerFault)]
    assert kinds == [CommitBlock, CommitBlock, PeerFault, FlushBlocks]
    assert behind.replica.height == 2
    # Height 3's proposer in round 0 is dot (index 3 of 4): it goes on at once, on a parent that is durable.
    assert any(isinstance(effect, AppendVotes) for effect in later)


def test_in_the_middle_of_a_row_this_member_says_nothing():
    behind = Behind()
    behind.give(Submitted((behind.chain.founding.transaction("dot", 1, "sharing", "register", b""),)))
    behind.hear_tip()

    effects = behind.hear(BlocksResponse(Height(1), tuple(behind.chain.certified)))

    last = max(index for index, effect in enumerate(effects) if isinstance(effect, CommitBlock))
    assert not any(isinstance(effect, AppendVotes) for effect in effects[:last])


def test_who_is_halted_by_what_a_snapshot_brought_signs_nothing_more_at_the_height_that_was_left():
    ahead, behind = Behind(), Behind()
    ahead.hear_tip()
    row = ahead.hear(BlocksResponse(Height(1), tuple(ahead.chain.certified)))
    behind.give(Submitted((behind.chain.founding.transaction(behind.ada, 1, "sharing", "register", b""),)))
    behind.give(HaltAt(Height(3)))
    for effect in row:
        if isinstance(effect, CommitBlock):
            behind.disk.commit(effect.certified, effect.receipts, effect.writes, durable=True)

    behind.give(SnapshotApplied())
    later = behind.replica.step(Tick(), now=Instant(NOW.mono_ms + 600_000, NOW.wall_ms + 600_000))

    assert (behind.replica.height, behind.replica.is_halted) == (BLOCKS, True)
    assert not any(isinstance(effect, AppendVotes) for effect in later)


def test_a_peer_that_asks_for_blocks_without_end_is_given_a_share_and_others_theirs():
    """One request of forty bytes may ask for a mebibyte of blocks."""
    behind = Behind()
    behind.hear_tip()
    behind.hear(BlocksResponse(Height(1), tuple(behind.chain.certified)))
    greedy, other = behind.chain.founding.members.orgs[1:3]
    request = encode(BlocksRequest(Height(1), BLOCKS), PeerMessage)

    def ask(peer: OrgId, after_ms: int = 0) -> int:
        now = Instant(NOW.mono_ms + after_ms, NOW.wall_ms + after_ms)
        (sent,) = behind.replica.step(PeerSent(peer, request), now=now)
        assert isinstance(sent, Send)
        answer = decode(PeerMessage, sent.message)
        assert isinstance(answer, BlocksResponse)
        return len(answer.blocks)

    given = [ask(greedy) for _ in range(2 * AHEAD_MS_MAX)]

    assert given[0] == BLOCKS
    assert given[-1] == 0
    assert sum(given) <= WORK_PER_S * AHEAD_MS_MAX // 1_000
    assert ask(other) == BLOCKS
    assert ask(greedy, after_ms=AHEAD_MS_MAX) == BLOCKS


def test_who_has_pruned_says_so_without_another_block():
    behind = Behind()
    behind.hear_tip()
    behind.hear(BlocksResponse(Height(1), tuple(behind.chain.certified)))
    behind.disk.lowest = Height(4)

    behind.give(Pruned())
    later = behind.replica.step(Tick(), now=Instant(NOW.mono_ms + TIP_INTERVAL_MS, NOW.wall_ms + TIP_INTERVAL_MS))

    told = [decode(PeerMessage, effect.message) for effect in later if isinstance(effect, Send)]
    assert [(tip.height, tip.base) for tip in told if isinstance(tip, Tip)] == [(BLOCKS, 4)]


def test_wrong_state_root_under_valid_certificate_halts_without_blaming_peer():
    behind = Behind()
    changes = ((b"stray", b"value"),)
    tree = updated(behind.disk.state, changes)
    behind.disk.state.apply(Writes(changes, tree.pages, tree.top_levels))
    behind.hear_tip()

    effects = behind.hear(BlocksResponse(Height(1), tuple(behind.chain.certified)))

    assert not any(isinstance(effect, PeerFault | CommitBlock) for effect in effects)
    assert (behind.replica.diverged_at, behind.replica.is_halted) == (1, True)
    assert "lepton chain repair" in behind.replica.why_incompatible


@pytest.mark.parametrize("field", ["transactions", "last_certificate", "header"])
def test_peer_cannot_halt_member_by_changing_certified_block(field):
    behind = Behind()
    first = behind.chain.certified[0]
    forged = {
        "transactions": (behind.chain.founding.transaction(behind.ada, 1, "sharing", "register", b""),),
        "last_certificate": first.certificate,
        "header": replace(first.block.header, state_root=Digest(bytes(32))),
    }
    block = replace(first.block, **{field: forged[field]})
    behind.hear_tip()

    effects = behind.hear(BlocksResponse(Height(1), (CertifiedBlock(block, first.certificate),)))

    assert [effect.peer for effect in effects if isinstance(effect, PeerFault)] == [behind.ada]
    assert not behind.replica.is_halted
