"""Transactions are signed with the key that the ledger names, and only with that."""

import asyncio

import pytest

from node.base.ports import TransactionRecord
from node.base.types import (
    NONCE_WINDOW,
    Digest,
    Height,
    Instant,
    OrgId,
    PublicKey,
    Receipt,
    Transaction,
    transaction_signing_bytes,
)
from node.engine.loop import SubmissionRefused
from node.engine.submitter import AGAIN_FIRST_MS, VALID_MS, Submitter
from node.testing.signing import HashSigner, HeldSigners, verify_hash

OLD, NEW = HashSigner(b"old"), HashSigner(b"new")


class FixedClock:
    def __init__(self, wall_ms: int) -> None:
        self.wall_ms = wall_ms
        self.mono_ms = 0

    def now(self) -> Instant:
        return Instant(self.mono_ms, self.wall_ms)


class Desk:
    """A submitter whose ledger names `key`, and what it handed in."""

    def __init__(self, *held: HashSigner, started_ms: int = 1_000, last: int = 0) -> None:
        self.key: PublicKey | None = PublicKey(OLD.public_key)
        self.handed: list[Transaction] = []
        self.refusing = ""
        self.coming: PublicKey | None = None
        self.kept = last
        self.head_time_ms = 0
        self.clock = FixedClock(started_ms)
        self.chain: dict[Digest, TransactionRecord] = {}
        self.lost: set[Digest] = set()
        self.logged: list[str] = []
        self.submitter = Submitter(
            OrgId("a"),
            Digest(bytes(32)),
            HeldSigners(held),
            self.clock,
            key_in_force=lambda: self.key,
            highest_nonce=lambda: -1,
            head_time_ms=lambda: self.head_time_ms,
            hand_in=self._hand_in,
            find=self.chain.get,
            is_waiting=lambda id_: id_ not in {*self.chain, *self.lost},
            log=self.logged.append,
            last=last,
            keep=self._keep,
        )

    def submit(self) -> Transaction:
        asyncio.run(self.submitter.submit("sharing", "register", b""))
        return self.handed[-1]

    def told(self, at_ms: int, method: str = "hold", payload: bytes = b"x", about: int | None = None) -> int:
        """How often it was submitted in all, after it was told once more at this time."""
        self.clock.mono_ms = at_ms
        asyncio.run(self.submitter.tell("replicas", method, payload, about))
        return len(self.handed)

    def include(self, *, accepted: bool) -> None:
        """Put the last transaction into a block."""
        id_ = self.handed[-1].id
        self.chain[id_] = TransactionRecord(Height(1), 0, Receipt(id_, accepted, "", "", ()))

    def _keep(self, nonce: int) -> None:
        self.kept = nonce

    async def _hand_in(self, transactions: tuple[Transaction, ...]) -> list[SubmissionRefused | None]:
        self.handed.extend(transactions)
        if self.refusing:
            code, self.refusing, self.key = self.refusing, "", self.coming
            return [SubmissionRefused(code, "The block before changed things.") for _ in transactions]
        full = SubmissionRefused("too-many", "submit it again later")
        return [full if transaction.body.method == "refused" else None for transaction in transactions]


def signed_by(transaction: Transaction, signer: HashSigner) -> bool:
    return verify_hash(signer.public_key, transaction_signing_bytes(transaction.body), transaction.signature)


def test_the_key_that_the_ledger_names_signs():
    desk = Desk(OLD, NEW)

    before = desk.submit()
    desk.key = PublicKey(NEW.public_key)
    after = desk.submit()

    assert signed_by(before, OLD)
    assert signed_by(after, NEW)
    assert after.body.nonce == before.body.nonce + 1


def test_who_starts_again_before_a_block_came_signs_nothing_with_the_nonces_that_wait():
    starts = [Desk(OLD, started_ms=1_000 + restarted_ms) for restarted_ms in (0, 700, 61_300)]

    nonces = [desk.submit().body.nonce for desk in starts for _ in range(10)]

    assert len(set(nonces)) == len(nonces)
    # All of them fit the window, in whatever order they are included.
    assert max(nonces) - min(nonces) < NONCE_WINDOW


@pytest.mark.parametrize("waiting", [1, 300, 900])
def test_however_many_wait_at_a_restart_none_of_their_nonces_is_given_to_another(waiting):
    before = Desk(OLD, started_ms=0)
    asyncio.run(before.submitter.submit_many([("sharing", "register", b"")] * waiting))

    for restarted_ms in range(1_000, 1_512, 7):
        after = Desk(OLD, started_ms=restarted_ms, last=before.kept).submit()

        assert after.body.nonce > before.handed[-1].body.nonce
        # Included first, it does not outrun them.
        assert after.body.nonce - before.handed[0].body.nonce < NONCE_WINDOW


def test_without_the_key_or_the_right_nothing_is_signed():
    desk = Desk(OLD)

    desk.key = PublicKey(NEW.public_key)
    with pytest.raises(SubmissionRefused, match="does not have its current node key") as refused:
        desk.submit()
    assert refused.value.code == "no-key"
    desk.key = None
    with pytest.raises(SubmissionRefused, match="cannot sign transactions"):
        desk.submit()
    assert desk.handed == []


def test_a_key_that_comes_into_force_while_a_transaction_is_handed_in_signs_it_anew():
    desk = Desk(OLD, NEW)
    desk.refusing, desk.coming = "other-key", PublicKey(NEW.public_key)

    second = desk.submit()

    first = desk.handed[0]
    assert signed_by(first, OLD)
    assert signed_by(second, NEW)
    assert (second.id, len(desk.handed)) == (first.id, 2)


def test_any_other_refusal_is_told():
    desk = Desk(OLD)
    desk.refusing, desk.coming = "too-many", PublicKey(OLD.public_key)

    with pytest.raises(SubmissionRefused, match="changed things"):
        desk.submit()
    assert len(desk.handed) == 1


def test_many_calls_are_handed_in_at_once_and_each_has_its_own_outcome():
    desk = Desk(OLD)
    calls = [("sharing", "register", b"1"), ("sharing", "refused", b"2"), ("sharing", "register", b"3")]

    outcomes = asyncio.run(desk.submitter.submit_many(calls))

    assert [one.body.payload for one in desk.handed] == [b"1", b"2", b"3"]
    assert [one.body.nonce for one in desk.handed] == [desk.handed[0].body.nonce + step for step in range(3)]
    assert outcomes[0] == desk.handed[0].id
    assert isinstance(outcomes[1], SubmissionRefused)
    assert outcomes[2] == desk.handed[2].id


def test_a_term_is_not_over_by_block_time_where_this_clock_is_behind():
    desk = Desk(OLD, started_ms=1_000)
    before = desk.submit()
    desk.head_time_ms = 3_600_000

    after = desk.submit()

    assert before.body.valid_until_ms == 1_000 + VALID_MS
    assert after.body.valid_until_ms == 3_600_000 + VALID_MS


def test_what_the_ledger_should_show_is_signed_once_while_its_transaction_may_get_into_a_block():
    desk = Desk(OLD)

    assert [desk.told(at_ms) for at_ms in (0, 1, AGAIN_FIRST_MS, VALID_MS - 1, VALID_MS)] == [1, 1, 1, 1, 2]
    assert desk.told(VALID_MS, payload=b"y") == 3


def test_what_is_about_the_same_waits_with_other_words_too():
    desk = Desk(OLD)

    assert [desk.told(0, payload=payload, about=7) for payload in (b"1", b"2")] == [1, 1]
    assert desk.told(0, payload=b"2", about=8) == 2


def test_what_the_ledger_shows_no_more_is_told_at_once_and_what_it_refused_after_a_pause():
    desk = Desk(OLD)
    desk.told(0)

    desk.include(accepted=True)
    assert desk.told(1) == 2
    desk.include(accepted=False)
    assert [desk.told(at_ms) for at_ms in (2, AGAIN_FIRST_MS, AGAIN_FIRST_MS + 1)] == [2, 2, 3]
    desk.include(accepted=False)
    assert [desk.told(at_ms) for at_ms in (3 * AGAIN_FIRST_MS, 3 * AGAIN_FIRST_MS + 1)] == [3, 4]


def test_what_was_not_taken_is_logged_and_told_again_after_a_pause():
    desk = Desk(OLD)

    assert [desk.told(at_ms, "refused") for at_ms in (0, AGAIN_FIRST_MS - 1, AGAIN_FIRST_MS)] == [1, 1, 2]

    assert desk.logged == ["replicas.refused was rejected: submit it again later (too-many)"] * 2


def test_what_can_get_into_no_block_any_more_is_told_again_after_a_pause():
    desk = Desk(OLD)
    desk.told(0)

    desk.lost.add(desk.handed[-1].id)

    assert [desk.told(at_ms) for at_ms in (1, AGAIN_FIRST_MS)] == [1, 2]
