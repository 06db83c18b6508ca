"""Checks what honest members send against their plain words, without the product's log or hashes."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

import numpy as np

from node.base.codec import decode
from node.base.types import OrgId
from node.core.averaging.chained import MESSAGE_BYTES_MAX, Checkpoint, Send
from node.core.averaging.chained.messages import Message, Opening, Part, Signed, Total
from node.core.averaging.sum import Int32s
from tests.tools.chained_sums.algorithm import State
from tests.tools.training_search.oracles import require

if TYPE_CHECKING:
    from tests.tools.chained_sums.network import Member

MASK_WORDS = 4
"""Shorter masks could be equal by chance."""


class Oracles:
    """Each method raises `Violation` if an honest member breaks a promise."""

    def __init__(self, members: Mapping[OrgId, "Member"], *, is_masked: bool, is_sealed: bool) -> None:
        self._is_sealed = is_sealed
        self._read: dict[int, bytes] = {}
        """The first total that was read in each sum of the job."""
        self._words: dict[int, dict[OrgId, Int32s]] = {}
        """Each member's latest words in each sum of the job."""
        self._members, self._is_masked = members, is_masked
        self._current: dict[OrgId, tuple[State, Int32s]] = {}
        self._last_part: dict[OrgId, Signed] = {}
        self._masks: set[bytes] = set()
        self.answers: dict[tuple[OrgId, int], tuple[State, bytes]] = {}
        """The state and words of each member in each sum of the job."""
        self._results: dict[int, Checkpoint] = {}

    def computed(self, member: "Member", state: State, words: Int32s) -> None:
        """A member has computed its words."""
        self._current[member.org] = state, words
        self._words.setdefault(state.sums, {})[member.org] = words

    def read(self, member: "Member", state: State, total: Int32s) -> None:
        """A member has read a total. Sealed sums have only one, whoever reads it first and in whichever attempt."""
        if self._is_sealed:
            known = self._read.setdefault(state.sums, total.tobytes())
            require(not member.is_honest or known == total.tobytes(), f"sum {state.sums} changed after it was read")

    def sent(self, member: "Member", send: Send) -> None:
        """A message leaves a member."""
        if not member.is_honest:
            return
        require(len(send.message) <= MESSAGE_BYTES_MAX, "a message is too long")
        message = decode(Message, send.message)
        if isinstance(message.signed.body, Part) and message.signed != self._last_part.get(member.org):
            self._last_part[member.org] = message.signed
            self._check_part(member.org, send.peer, np.frombuffer(message.piece, "<i4"))
        elif isinstance(message.signed.body, Opening):
            slot = member.training_round, message.signed.step - 1
            require(slot in member.seals, f"{member.org} opened its seed before it had recorded the seal")
        elif isinstance(message.signed.body, Total):
            state = self._current[member.org][0]
            states = {self.answers.get((org, state.sums), (None,))[0] for org in self._honest()}
            require(states == {state}, f"{member.org} sent a total over other states than its own")
            if self._is_sealed:
                self._check_total(member.org, state, np.frombuffer(message.piece, "<i4"))

    def _check_total(self, org: OrgId, state: State, sent: Int32s) -> None:
        """The last sender gets this before it sends its own total."""
        vectors = self._words[state.sums].values()
        if sent.size >= MASK_WORDS and len({words.size for words in vectors}) == 1:
            plain = np.sum(list(vectors), axis=0, dtype=np.int64).astype("<i4")
            start = plain.size * sorted(self._members).index(org) // len(self._members)
            require((sent != plain[start : start + sent.size]).any(), f"{org} sent a total that is not sealed")

    def _check_part(self, org: OrgId, peer: OrgId, masked: Int32s) -> None:
        state, words = self._current[org]
        known_state, known_words = self.answers.setdefault((org, state.sums), (state, words.tobytes()))
        require(known_state == state, f"{org} contributed to sum {state.sums} from two states")
        require(known_words == words.tobytes(), f"{org} contributed two vectors to sum {state.sums}")
        if self._is_masked and masked.size >= MASK_WORDS:
            start = words.size * sorted(self._members).index(peer) // len(self._members)
            mask = masked[:MASK_WORDS] - words[start : start + MASK_WORDS]
            require(mask.any(), f"{org} sent its words without a mask")
            require(mask.tobytes() not in self._masks, f"{org} used a mask twice")
            self._masks.add(mask.tobytes())

    def finished(self, member: "Member", checkpoint: Checkpoint) -> None:
        """A member takes a round's result as agreed."""
        if member.is_honest:
            number = member.training_round
            require(self._results.setdefault(number, checkpoint) == checkpoint, f"round {number} has two results")
            self._stored(number, checkpoint)

    def closed(self, number: int, checkpoint: Checkpoint, base: State) -> State:
        """Return the state that the ledger agreed on."""
        state = self._stored(number, checkpoint)
        require(state.sums == base.sums + checkpoint.sums, f"round {number} reports a wrong number of sums")
        return state

    def blamed(self, member: "Member", culprit: OrgId | None, reason: str) -> None:
        """A member names a peer."""
        require(not member.is_honest or culprit not in self._honest(), f"{member.org} blamed {culprit}: {reason}")

    def _stored(self, number: int, checkpoint: Checkpoint) -> State:
        states = [self._members[org].stored.get(number) for org in self._honest()]
        require(all(state and state.digest == checkpoint.state for state in states), "a member lacks an agreed state")
        return states[0]

    def _honest(self) -> list[OrgId]:
        return [org for org, member in self._members.items() if member.is_honest]
