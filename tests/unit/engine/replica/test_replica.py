"""One replica alone: what it writes before it sends, what it answers, when it wakes."""

from dataclasses import replace

from node.base.codec import decode, encode
from node.base.types import (
    CEL_VERSION,
    BodiesRequest,
    BodiesResponse,
    Digest,
    Height,
    Instant,
    LinkChanged,
    OrgId,
    Parameters,
    PeerMessage,
    PreparedBlock,
    RoundChange,
    Signature,
    Tick,
    Tip,
    TrainingProgress,
    Transactions,
    Vote,
    VoteKind,
)
from node.core.mempool import Refused
from node.core.mempool.batching import MAX_BATCH_DELAY_MS
from node.engine.replica import (
    AppendVotes,
    BlockStored,
    CommitBlock,
    Effect,
    PeerSent,
    ProgressReceived,
    Replica,
    Send,
    Started,
    SubmissionAccepted,
    Submitted,
)
from node.engine.serving_quota import AHEAD_MS_MAX
from node.ledger.contracts.rules import Deploy, Line, Otherwise, Outcome, RuleSet
from node.ledger.contracts.sharing import Register
from node.ledger.contracts.training import Commit
from node.testing.signing import HeldSigners
from tests.tools.simulation import Disk, Founded, found
from tests.tools.simulation.founding import START_MS

NOW = Instant(1_000, START_MS + 1_000)


def make(founded: Founded, disk: Disk, index: int = 0, cel_version: str = CEL_VERSION) -> Replica:
    org = founded.orgs[index]
    return Replica(
        org=org,
        genesis=founded.genesis,
        keyring=HeldSigners((founded.signers[org],)),
        verify=founded.verify,
        state=disk.state,
        chain=disk,
        vote_log=list(disk.votes),
        silence=disk.silence,
        nonce=Digest(b"\x07" * 32),
        cel_version=cel_version,
    )


def registration(founded: Founded, index: int = 0, nonce: int = 0):
    payload = encode(Register(f"set{nonce}", Digest(bytes(32))))
    return founded.transaction(founded.orgs[index], nonce, "sharing", "register", payload, START_MS + 10_000_000)


def test_a_network_of_one_decides_alone():
    founded = found(1)
    disk = Disk(founded.genesis)
    replica = make(founded, disk)
    replica.step(Started(), now=NOW)
    transaction = registration(founded)

    effects = replica.step(Submitted((transaction,)), now=NOW)

    assert effects[0] == SubmissionAccepted(transaction.id)
    commit = effects[-1]
    assert isinstance(commit, CommitBlock)
    assert any(isinstance(effect, AppendVotes) for effect in effects[:-1])
    disk.commit(commit.certified, commit.receipts, commit.writes, durable=commit.durable)
    replica.step(BlockStored(Height(1)), now=NOW)
    assert (replica.height, replica.head_digest, replica.pending) == (1, commit.certified.block.digest, 0)
    assert replica.state_root == commit.certified.block.header.state_root


def test_what_no_block_has_the_steps_for_is_refused_and_does_not_ask_for_empty_blocks_for_ever():
    founded = found(1)
    disk = Disk(founded.genesis)
    replica = make(founded, disk)
    replica.step(Started(), now=NOW)
    # To compile so much text takes more than one organisation has in a whole block.
    lines = tuple(Line(f'requester == "{number:0900}"', Outcome.ALLOW, "") for number in range(60))
    payload = encode(Deploy(RuleSet("access", ("patients",), (), lines, Otherwise(Outcome.REFUSE, ""))))
    deploy = founded.transaction(founded.orgs[0], 0, "rules", "deploy", payload, START_MS + 10_000_000)

    commit = replica.step(Submitted((deploy,)), now=NOW)[-1]

    assert isinstance(commit, CommitBlock)
    assert [receipt.code for receipt in commit.receipts] == ["too-costly"]
    disk.commit(commit.certified, commit.receipts, commit.writes, durable=commit.durable)
    effects = replica.step(BlockStored(Height(1)), now=NOW)
    assert replica.pending == 0
    assert not any(isinstance(effect, CommitBlock) for effect in effects)


def test_a_call_that_waits_for_companions_comes_into_a_block_with_what_is_in_a_hurry_or_after_a_moment():
    founded = found(1)
    payload = encode(Commit(Digest(bytes(32)), 1, Digest(bytes(32)), 0, 0))
    commit = founded.transaction(founded.orgs[0], 5, "training", "commit", payload, START_MS + 10_000_000)
    blocks = []
    for hurry in (False, True):
        replica = make(founded, Disk(founded.genesis))
        replica.step(Started(), now=NOW)
        assert replica.step(Submitted((commit,)), now=NOW) == [SubmissionAccepted(commit.id)]
        due_at = NOW.mono_ms + MAX_BATCH_DELAY_MS
        assert replica.wake_at == due_at
        if hurry:
            effects = replica.step(Submitted((registration(founded),)), now=NOW)
        else:
            early = Instant(due_at - 1, NOW.wall_ms)
            assert replica.step(Tick(), now=early) == []
            effects = replica.step(Tick(), now=Instant(due_at, NOW.wall_ms))
        made = effects[-1]
        assert isinstance(made, CommitBlock)
        blocks.append([entry.body.method for entry in made.certified.block.transactions])
    assert blocks == [["commit"], ["register", "commit"]]


def test_height_head_and_state_root_are_of_one_block_while_the_next_is_being_written():
    founded = found(1)
    disk = Disk(founded.genesis)
    replica = make(founded, disk)
    replica.step(Started(), now=NOW)
    before = (replica.height, replica.head_digest, replica.state_root)
    commit = replica.step(Submitted((registration(founded),)), now=NOW)[-1]
    assert isinstance(commit, CommitBlock)

    disk.commit(commit.certified, commit.receipts, commit.writes, durable=commit.durable)

    assert (replica.height, replica.head_digest, replica.state_root) == before
    again = make(founded, disk)
    assert (again.height, again.state_root) == (1, commit.certified.block.header.state_root)


def test_what_is_signed_is_written_before_it_is_sent():
    founded = found(4)
    replica = make(founded, Disk(founded.genesis), index=1)
    replica.step(Started(), now=NOW)

    effects = replica.step(Submitted((registration(founded, index=1),)), now=NOW)

    written: set[bytes] = set()
    sent = 0
    for effect in effects:
        if isinstance(effect, AppendVotes):
            written.update(effect.entries)
        if isinstance(effect, Send):
            assert effect.message in written
            sent += 1
    assert sent == 3
    assert len([effect for effect in effects if isinstance(effect, AppendVotes)]) == 1


def test_a_member_that_comes_last_prepares_and_has_the_block_final_in_one_step():
    founded = found(4)
    replicas = {org: make(founded, Disk(founded.genesis), index) for index, org in enumerate(founded.orgs)}
    for replica in replicas.values():
        replica.step(Started(), now=NOW)
    author, *others, late = (founded.orgs[1], founded.orgs[0], founded.orgs[2], founded.orgs[3])
    transaction = registration(founded)
    for org in (*others, late):
        replicas[org].step(PeerSent(author, encode(Transactions((transaction.encoded,)), PeerMessage)), now=NOW)
    proposed = sent_to(late, replicas[author].step(Submitted((transaction,)), now=NOW))
    prepared = {org: [e for m in proposed for e in replicas[org].step(PeerSent(author, m), now=NOW)] for org in others}
    for org in others:
        for message in sent_to(late, prepared[org])[:1]:
            replicas[late].step(PeerSent(org, message), now=NOW)

    (proposal,) = proposed
    effects = replicas[late].step(PeerSent(author, proposal), now=NOW)

    (written,) = (effect for effect in effects if isinstance(effect, AppendVotes))
    assert len(written.entries) == 2
    votes = [decode(PeerMessage, message) for message in sent_to(author, effects)]
    assert [vote.kind for vote in votes] == [VoteKind.PREPARE]
    assert effects.index(written) < min(at for at, effect in enumerate(effects) if isinstance(effect, Send))
    assert isinstance(effects[-1], CommitBlock)
    assert len(effects[-1].certified.certificate.signatures) == 4


def sent_to(org: OrgId, effects: list[Effect]) -> list[bytes]:
    return [effect.message for effect in effects if isinstance(effect, Send) and effect.peer == org]


def test_a_transaction_goes_to_everybody_that_is_linked():
    founded = found(4)
    replica = make(founded, Disk(founded.genesis), index=0)
    replica.step(Started(), now=NOW)
    for org in founded.orgs[1:3]:
        replica.step(LinkChanged(org, True), now=NOW)
    transaction = registration(founded)

    effects = replica.step(Submitted((transaction,)), now=NOW)
    again = replica.step(Submitted((transaction,)), now=NOW)

    data = encode(Transactions((transaction.encoded,)), PeerMessage)
    assert [effect for effect in effects if isinstance(effect, Send)] == [Send(org, data) for org in founded.orgs[1:3]]
    assert [type(effect) for effect in again] == [Refused]


def test_a_bodies_request_is_answered_with_what_waits():
    founded = found(4)
    replica = make(founded, Disk(founded.genesis))
    replica.step(Started(), now=NOW)
    transaction = registration(founded)
    replica.step(Submitted((transaction,)), now=NOW)

    # Named again and again, one long transaction would fill a mebibyte.
    request = BodiesRequest((Digest(bytes(32)), transaction.id, transaction.id))
    effects = replica.step(PeerSent(founded.orgs[2], encode(request, PeerMessage)), now=NOW)

    assert effects == [Send(founded.orgs[2], encode(BodiesResponse((transaction,)), PeerMessage))]


def test_a_peer_that_asks_for_bodies_without_end_is_given_a_share_and_others_theirs():
    """One request of forty bytes asks for a transaction of sixty kilobytes."""
    founded = found(4)
    replica = make(founded, Disk(founded.genesis))
    replica.step(Started(), now=NOW)
    long = founded.transaction(founded.orgs[0], 1, "sharing", "register", bytes(60_000), START_MS + 10_000_000)
    replica.step(Submitted((long,)), now=NOW)
    greedy, other = founded.orgs[1:3]
    request = encode(BodiesRequest((long.id,)), PeerMessage)

    def ask(peer: OrgId, after_ms: int = 0) -> int:
        now = Instant(NOW.mono_ms + after_ms, NOW.wall_ms + after_ms)
        return len(sent_to(peer, replica.step(PeerSent(peer, request), now=now)))

    given = [ask(greedy) for _ in range(1_000)]

    assert (given[0], given[-1]) == (1, 0)
    assert ask(other) == 1
    assert ask(greedy, after_ms=AHEAD_MS_MAX) == 1


def test_false_bodies_of_others_do_not_keep_a_member_from_a_proposal():
    founded = found(4)
    me, proposer, liar, _ = founded.orgs
    replica, other = make(founded, Disk(founded.genesis)), make(founded, Disk(founded.genesis), index=1)
    transaction = registration(founded, index=2)
    for one, peer in ((replica, proposer), (other, me)):
        one.step(Started(), now=NOW)
        one.step(LinkChanged(peer, True), now=NOW)
    # Only the proposer was given it by its owner, so that everybody else must fetch it.
    later = Instant(NOW.mono_ms + 1_000, NOW.wall_ms + 1_000)
    proposed = other.step(PeerSent(liar, encode(Transactions((transaction.encoded,)), PeerMessage)), now=later)
    (proposal,) = {effect.message for effect in proposed if isinstance(effect, Send) and effect.peer == me}

    replica.step(PeerSent(proposer, proposal), now=later)
    false = replace(transaction, signature=Signature(bytes(64)))
    for _ in range(5):
        replica.step(PeerSent(liar, encode(BodiesResponse((false,)), PeerMessage)), now=later)
    asked = replica.step(Tick(), now=Instant(later.mono_ms + 1_000, later.wall_ms + 1_000))
    (request,) = [effect.message for effect in asked if isinstance(effect, Send) and _is_request(effect)]
    (answer,) = other.step(PeerSent(me, request), now=later)
    assert isinstance(answer, Send)
    effects = replica.step(PeerSent(proposer, answer.message), now=later)

    votes = [decode(PeerMessage, entry) for e in effects if isinstance(e, AppendVotes) for entry in e.entries]
    assert [type(vote) for vote in votes] == [PreparedBlock, Vote]


def _is_request(sent: Send) -> bool:
    return isinstance(decode(PeerMessage, sent.message), BodiesRequest)


def test_a_round_change_of_a_past_height_is_answered_with_the_tip_and_a_vote_is_not():
    founded = found(4)
    replica = make(founded, Disk(founded.genesis))
    replica.step(Started(), now=NOW)
    peer = founded.orgs[3]
    signature = founded.signers[peer].sign(b"")
    late = RoundChange(Height(0), 1, None, None, peer, signature)
    vote = Vote(VoteKind.COMMIT, Height(0), 0, founded.chain, peer, signature)

    answered = replica.step(PeerSent(peer, encode(late, PeerMessage)), now=NOW)
    ignored = replica.step(PeerSent(peer, encode(vote, PeerMessage)), now=NOW)

    assert answered == [
        Send(peer, encode(Tip(Height(0), founded.chain, unlinked=tuple(founded.orgs[1:])), PeerMessage))
    ]
    assert ignored == []


def test_progress_of_a_peer_is_passed_on():
    founded = found(4)
    replica = make(founded, Disk(founded.genesis))
    replica.step(Started(), now=NOW)
    heard = TrainingProgress(Digest(bytes(32)), 3, "epoch 1 of 2")

    effects = replica.step(PeerSent(founded.orgs[1], encode(heard, PeerMessage)), now=NOW)

    assert effects == [ProgressReceived(founded.orgs[1], heard)]


def test_a_heartbeat_is_due_after_its_time_and_ticks_end():
    founded = found(4, Parameters(heartbeat_ms=60_000))
    replica = make(founded, Disk(founded.genesis), index=1)
    replica.step(Started(), now=NOW)

    assert replica.wake_at == 60_000
    effects = replica.step(Tick(), now=Instant(60_000, START_MS + 60_000))

    proposals = {effect.message for effect in effects if isinstance(effect, Send)}
    assert {type(decode(PeerMessage, data)).__name__ for data in proposals} == {"Proposal"}
    assert replica.wake_at is not None
    assert replica.wake_at > 60_000


def test_a_restarted_replica_sends_the_same_bytes():
    founded = found(4)
    disk = Disk(founded.genesis)
    first = make(founded, disk, index=1)
    first.step(Started(), now=NOW)
    effects = first.step(Submitted((registration(founded, index=1),)), now=NOW)
    for effect in effects:
        if isinstance(effect, AppendVotes):
            disk.append(effect.height, effect.entries)

    again = make(founded, disk, index=1)
    again.step(Started(), now=NOW)
    linked = again.step(LinkChanged(founded.orgs[0], True), now=NOW)

    before = [effect for effect in effects if isinstance(effect, Send) and effect.peer == founded.orgs[0]]
    assert [effect for effect in linked if effect in before] == before
    assert not any(isinstance(effect, AppendVotes) for effect in linked)


def test_a_member_with_another_cel_than_the_chains_neither_votes_nor_applies():
    founded = found(4)
    author = make(founded, Disk(founded.genesis)).members.proposer(Height(1), 0)
    proposer = founded.orgs.index(author)
    replica, fit = (make(founded, Disk(founded.genesis), proposer, version) for version in ("9.9.9", CEL_VERSION))

    effects = []
    for one in (replica, fit):
        found_effects = one.step(Started(), now=NOW)
        found_effects += one.step(Submitted((registration(founded, proposer),)), now=NOW)
        effects.append([e for e in found_effects if isinstance(e, AppendVotes | CommitBlock)])

    assert effects[0] == []
    assert effects[1] != []
    assert replica.why_incompatible is not None
    assert "CEL 0.1.3, but 9.9.9 is installed" in replica.why_incompatible
    assert (replica.is_halted, fit.is_halted, fit.why_incompatible) == (True, False, None)
