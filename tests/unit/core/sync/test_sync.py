"""When a snapshot is wanted, from whom it is taken, and who cannot hold that up."""

import random

from node.base.types import FIRST_HEIGHT, Digest, Height, Instant, OrgId, PauseBlockSync, Tick, Tip
from node.core.sync import (
    AskOffers,
    ChunkStored,
    DiscardSnapshot,
    Effect,
    FetchChunk,
    Input,
    InstallSnapshot,
    OffersReceived,
    OpenSnapshot,
    PeerFault,
    RequestFailed,
    SnapshotFetch,
    SnapshotInstalled,
    SnapshotOffer,
    SnapshotOpened,
    TipsChanged,
)
from node.core.sync.machine import ABANDON_MS, OFFERS_MS_MAX, REST_MS, RETRY_MS

A, B, C = (OrgId(name) for name in "abc")
HEAD = Digest(bytes(32))
GOOD = SnapshotOffer(Height(900), Digest(b"\x01" * 32))
OLDER = SnapshotOffer(Height(800), Digest(b"\x02" * 32))
FAKE = SnapshotOffer(Height(10**9), Digest(b"\x03" * 32))


class Story:
    """A machine at height 0 with a clock."""

    def __init__(self, height: int = 0, behind_max: int = 100, begun: SnapshotOffer | None = None) -> None:
        self.machine = SnapshotFetch(behind_max=behind_max, begun=begun)
        self.now_ms = 1_000
        self.height = height

    def give(self, *inputs: Input) -> list[Effect]:
        return [effect for item in inputs for effect in self.machine.step(item, now=Instant(self.now_ms, 0))]

    def stand(self, height: int | None = None, **tips: tuple[int, int]) -> list[Effect]:
        """Tips as name=(height, base)."""
        self.height = self.height if height is None else height
        said = {OrgId(org): Tip(Height(top), HEAD, Height(base)) for org, (top, base) in tips.items()}
        return self.give(TipsChanged(Height(self.height), said))

    def later(self, ms: int) -> list[Effect]:
        self.now_ms += ms
        return self.give(Tick())


def opened(*missing: int) -> Story:
    """All three offer the good one; it is open, with these chunks missing."""
    story = Story()
    story.stand(a=(1_000, 1), b=(1_000, 1), c=(1_000, 1))
    story.give(OffersReceived(A, (OLDER, GOOD)), OffersReceived(B, (OLDER, GOOD)), OffersReceived(C, (GOOD,)))
    story.give(SnapshotOpened(A, GOOD, missing))
    return story


def test_who_is_not_far_behind_takes_blocks():
    story = Story(height=950)
    assert story.stand(a=(1_000, 1), b=(1_050, 900)) == []
    assert story.machine.wake_at is None


def test_who_is_far_behind_asks_all_and_opens_the_highest_offer():
    story = Story()
    assert story.stand(a=(1_000, 1), b=(1_000, 1)) == [PauseBlockSync(True), AskOffers(A), AskOffers(B)]
    assert story.give(OffersReceived(A, (OLDER,))) == []
    assert story.give(OffersReceived(B, (OLDER, GOOD))) == [OpenSnapshot(B, GOOD)]


def test_who_finds_no_blocks_takes_a_snapshot_however_near():
    story = Story(height=890)
    assert story.stand(a=(905, 895)) == [PauseBlockSync(True), AskOffers(A)]
    assert story.give(OffersReceived(A, (OLDER, GOOD))) == [OpenSnapshot(A, GOOD)]
    story = Story(height=890)
    assert story.stand(a=(905, 895), b=(892, 1)) == []


def test_a_snapshot_that_gains_little_is_not_worth_it_and_all_are_asked_again_later():
    story = Story(height=870)
    story.stand(a=(1_000, 1))
    assert story.give(OffersReceived(A, (OLDER, GOOD))) == [PauseBlockSync(False)]
    assert story.machine.wake_at == story.now_ms + RETRY_MS
    assert story.later(RETRY_MS) == [PauseBlockSync(True), AskOffers(A)]


def test_who_does_not_answer_is_not_waited_for():
    story = Story()
    story.stand(a=(1_000, 1), b=(1_000, 1))
    assert story.give(OffersReceived(A, (GOOD,))) == []
    assert story.machine.wake_at == story.now_ms + OFFERS_MS_MAX
    assert story.later(OFFERS_MS_MAX) == [OpenSnapshot(A, GOOD)]


def test_a_head_that_is_long_on_its_way_wakes_nobody():
    story = Story()
    story.stand(a=(1_000, 1), b=(1_000, 1))
    assert story.give(OffersReceived(A, (GOOD,)), OffersReceived(B, ())) == [OpenSnapshot(A, GOOD)]
    assert story.later(RETRY_MS) == []
    assert story.machine.wake_at is None


def test_chunks_come_from_all_that_offer_it_two_of_each_at_a_time():
    story = Story()
    story.stand(a=(1_000, 1), b=(1_000, 1), c=(1_000, 1))
    story.give(OffersReceived(A, (GOOD,)), OffersReceived(B, (GOOD,)), OffersReceived(C, (OLDER,)))

    effects = story.give(SnapshotOpened(A, GOOD, (0, 1, 2, 3, 4)))
    more = story.give(ChunkStored(B, 1))

    assert effects == [FetchChunk(A, GOOD, 0), FetchChunk(B, GOOD, 1), FetchChunk(A, GOOD, 2), FetchChunk(B, GOOD, 3)]
    assert more == [FetchChunk(B, GOOD, 4)]


def test_when_all_is_there_it_is_installed_and_blocks_are_fetched_again():
    story = opened(7)
    assert story.give(ChunkStored(A, 7)) == [InstallSnapshot(GOOD)]
    assert story.give(ChunkStored(A, 7), Tick()) == []
    story.height = 900
    assert story.give(SnapshotInstalled(None)) == [PauseBlockSync(False)]
    assert story.stand(height=900, a=(1_000, 1)) == []


def test_one_of_which_everything_is_on_disk_is_installed_at_once():
    story = Story()
    story.stand(a=(1_000, 1))
    story.give(OffersReceived(A, (GOOD,)))
    assert story.give(SnapshotOpened(A, GOOD, ())) == [InstallSnapshot(GOOD)]


def test_a_false_chunk_names_its_sender_and_is_fetched_from_another():
    story = opened(0, 1)
    effects = story.give(RequestFailed(A, "is not the part's", is_fault=True, index=0))
    assert effects == [PeerFault(A, "is not the part's"), FetchChunk(B, GOOD, 0)]
    assert story.give(OffersReceived(A, (GOOD,)), RequestFailed(B, "went away", is_fault=False, index=1)) == [
        FetchChunk(C, GOOD, 1)
    ]


def test_a_broken_answer_is_no_fault_and_its_sender_is_asked_again_after_a_rest():
    story = Story()
    story.stand(a=(1_000, 1))
    story.give(OffersReceived(A, (GOOD,)), SnapshotOpened(A, GOOD, (0, 1, 2)))
    assert story.give(RequestFailed(A, "went away", is_fault=False, index=0)) == []
    assert story.give(RequestFailed(A, "went away", is_fault=False, index=1)) == []
    assert story.machine.wake_at is not None
    assert story.machine.wake_at <= story.now_ms + REST_MS
    assert story.later(REST_MS) == [AskOffers(A)]
    assert story.give(OffersReceived(A, (GOOD,))) == [FetchChunk(A, GOOD, 0), FetchChunk(A, GOOD, 1)]


def test_a_lying_offer_fails_when_it_is_opened_and_the_true_one_follows():
    story = Story()
    story.stand(a=(10**9, 1), b=(1_000, 1))
    assert story.give(OffersReceived(A, (FAKE,)), OffersReceived(B, (GOOD,))) == [OpenSnapshot(A, FAKE)]
    assert story.give(RequestFailed(A, "its path holds nothing", is_fault=True)) == [
        PeerFault(A, "its path holds nothing"),
        OpenSnapshot(B, GOOD),
    ]
    # The liar is not heard again before this snapshot is over.
    story.give(SnapshotOpened(B, GOOD, (0,)))
    assert AskOffers(A) not in story.later(RETRY_MS)


def test_who_offers_the_highest_and_never_gives_its_head_holds_up_nobody():
    story = Story()
    waiting = story.stand(a=(10**9, 1), b=(1_000, 1))
    for _ in range(10):
        if OpenSnapshot(B, GOOD) in waiting:
            break
        waiting = _while_a_is_silent(story, waiting, {A: (FAKE,), B: (GOOD,)})
    assert OpenSnapshot(B, GOOD) in waiting


def test_blocks_have_half_of_the_time_where_only_one_that_gives_nothing_offers_a_snapshot():
    story = Story(height=990)
    waiting = story.stand(a=(10**9, 1), b=(1_000, 1))
    began_ms, held_ms = story.now_ms, 0
    is_held = PauseBlockSync(True) in waiting
    for _ in range(50):
        before_ms = story.now_ms
        waiting = _while_a_is_silent(story, waiting, {A: (FAKE,), B: ()})
        held_ms += (story.now_ms - before_ms) * is_held
        is_held = next((effect.active for effect in reversed(waiting) if isinstance(effect, PauseBlockSync)), is_held)
    assert story.now_ms - began_ms > 10 * SILENT_MS
    assert held_ms <= (story.now_ms - began_ms) / 2 + SILENT_MS


def test_who_gives_a_true_head_and_no_chunk_is_given_up_for_others():
    story = Story()
    waiting = story.stand(a=(1_001, 1), b=(1_000, 1))
    newest = SnapshotOffer(Height(1_001), HEAD)
    for _ in range(100):
        if OpenSnapshot(B, GOOD) in waiting:
            break
        if OpenSnapshot(A, newest) in waiting:
            waiting = story.give(SnapshotOpened(A, newest, (0, 1, 2)))
        else:
            waiting = _while_a_is_silent(story, waiting, {A: (newest,), B: (GOOD,)})
    assert OpenSnapshot(B, GOOD) in waiting


SILENT_MS = 15_000
"""After so long without a byte the transport gives up an answer."""


def _while_a_is_silent(
    story: Story, asked: list[Effect], offers: dict[OrgId, tuple[SnapshotOffer, ...]]
) -> list[Effect]:
    """Everybody tells its offers at once; what else is asked of A does not come."""
    effects: list[Effect] = []
    for effect in asked:
        if isinstance(effect, AskOffers):
            effects += story.give(OffersReceived(effect.peer, offers[effect.peer]))
    silent = [effect for effect in asked if isinstance(effect, OpenSnapshot | FetchChunk)]
    if silent:
        story.now_ms += SILENT_MS
        for effect in silent:
            effects += story.give(
                RequestFailed(effect.peer, "sent nothing", is_fault=False, index=getattr(effect, "index", None))
            )
    elif not effects:
        wake_at = story.machine.wake_at
        effects += story.later(1_000 if wake_at is None else max(1, wake_at - story.now_ms))
    return effects


def test_a_peer_that_lowers_its_tip_to_nothing_changes_nothing_for_the_others():
    # CVE-2025-24371: a peer that goes backwards must not hold the sync for ever.
    story = opened(0, 1, 2)
    assert story.stand(a=(5, 1), b=(1_000, 1), c=(1_000, 1)) == []
    assert story.give(ChunkStored(A, 0), ChunkStored(B, 1), ChunkStored(C, 2)) == [InstallSnapshot(GOOD)]


def test_peers_that_vanish_and_come_back_go_on_where_it_broke_off():
    story = opened(0, 1, 2, 3)
    under_way = [(A, 0), (B, 1), (C, 2), (A, 3)]
    while under_way:
        peer, index = under_way.pop(0)
        effects = story.give(RequestFailed(peer, "gone", is_fault=False, index=index))
        under_way += [(effect.peer, effect.index) for effect in effects if isinstance(effect, FetchChunk)]
    assert story.stand() == []
    story.now_ms += RETRY_MS
    assert story.stand(b=(1_000, 1)) == [AskOffers(B)]
    assert story.give(OffersReceived(B, (GOOD,))) == [FetchChunk(B, GOOD, 0), FetchChunk(B, GOOD, 1)]


def test_a_snapshot_that_nobody_has_any_more_is_given_up_for_another():
    story = opened(0)
    story.give(RequestFailed(A, "has it no more", is_fault=False, index=0))
    newer = SnapshotOffer(Height(1_000), HEAD)
    effects: list[Effect] = []
    while story.now_ms < ABANDON_MS + 20_000 and not any(isinstance(effect, DiscardSnapshot) for effect in effects):
        effects = story.later(REST_MS)
        for ask in [effect for effect in effects if isinstance(effect, AskOffers)]:
            effects += story.give(OffersReceived(ask.peer, (newer,)))
    assert DiscardSnapshot(GOOD) in effects
    story.later(RETRY_MS)
    assert story.give(*(OffersReceived(peer, (newer,)) for peer in (A, B, C))) == [OpenSnapshot(A, newer)]


def test_blocks_that_were_faster_end_the_snapshot():
    story = opened(0, 1)
    assert story.stand(height=900, a=(1_000, 1)) == [PauseBlockSync(False), DiscardSnapshot(GOOD)]


def test_one_that_was_begun_before_a_restart_is_gone_on_with_while_it_is_offered():
    story = Story(begun=OLDER)
    story.stand(a=(1_000, 1), b=(1_000, 1))
    assert story.give(OffersReceived(A, (OLDER, GOOD)), OffersReceived(B, (GOOD,))) == [OpenSnapshot(A, OLDER)]


def test_a_state_that_cannot_be_installed_is_fetched_anew():
    story = opened(0)
    story.give(ChunkStored(A, 0))
    assert story.give(SnapshotInstalled("a chunk on disk is damaged")) == [PauseBlockSync(False), DiscardSnapshot(GOOD)]
    assert story.later(RETRY_MS) == [PauseBlockSync(True), AskOffers(A), AskOffers(B), AskOffers(C)]


def test_answers_that_nobody_waits_for_change_nothing():
    story = Story()
    noise = (
        OffersReceived(A, (GOOD,)),
        SnapshotOpened(A, GOOD, (1,)),
        ChunkStored(A, 0),
        RequestFailed(B, "x", is_fault=False, index=3),
        SnapshotInstalled(None),
    )
    assert [effect for effect in story.give(*noise) if not isinstance(effect, PauseBlockSync)] == []


def test_a_head_that_comes_when_its_peer_was_asked_for_another_opens_nothing():
    story = Story()
    story.stand(a=(1_000, 1))
    assert story.give(OffersReceived(A, (OLDER, GOOD))) == [OpenSnapshot(A, GOOD)]
    assert story.give(RequestFailed(A, "an earlier question came to nothing", is_fault=False)) == [
        OpenSnapshot(A, OLDER)
    ]

    assert story.give(SnapshotOpened(A, GOOD, (0, 1, 2))) == []
    assert story.give(SnapshotOpened(A, OLDER, ())) == [InstallSnapshot(OLDER)]


def test_whatever_peers_do_the_machine_comes_to_its_end_and_never_wakes_for_nothing():
    for seed in range(300):
        rng = random.Random(seed)
        story = Story()
        tips = dict.fromkeys("abc", (1000, 1))
        waiting = story.stand(**tips)
        liar = rng.choice((A, B, C))
        stored: set[int] = set()
        for _ in range(2_000):
            if InstallSnapshot(GOOD) in waiting:
                break
            if waiting:
                effect = waiting.pop(rng.randrange(len(waiting)))
                waiting += _answer(story, rng, effect, liar, stored)
                continue
            wake_at = story.machine.wake_at
            assert wake_at is not None, seed
            waiting += story.later(max(1, wake_at - story.now_ms))
        assert InstallSnapshot(GOOD) in waiting, seed
        assert stored == set(range(10)), seed


def _answer(story: Story, rng: random.Random, effect: Effect, liar: OrgId, stored: set[int]) -> list[Effect]:
    peer = getattr(effect, "peer", None)
    if isinstance(effect, PauseBlockSync | PeerFault | DiscardSnapshot):
        return []
    if rng.random() < 0.2:
        return story.give(RequestFailed(peer, "gone", is_fault=False, index=getattr(effect, "index", None)))
    if isinstance(effect, AskOffers):
        return story.give(OffersReceived(effect.peer, (FAKE, GOOD) if peer == liar else (GOOD,)))
    if isinstance(effect, OpenSnapshot):
        if effect.offer == FAKE:
            return story.give(RequestFailed(effect.peer, "lies", is_fault=True))
        return story.give(SnapshotOpened(effect.peer, effect.offer, tuple(sorted(set(range(10)) - stored))))
    assert isinstance(effect, FetchChunk)
    if peer == liar and rng.random() < 0.5:
        return story.give(RequestFailed(effect.peer, "lies", is_fault=True, index=effect.index))
    stored.add(effect.index)
    return story.give(ChunkStored(effect.peer, effect.index))


def test_the_base_of_a_whole_chain_is_one():
    assert Tip(Height(3), HEAD).base == FIRST_HEIGHT
