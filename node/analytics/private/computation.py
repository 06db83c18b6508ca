"""Runs a private procedure as rounds of integer sums, and holds it to the query's cost and its declared rounds."""

import math
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, InconsistentSumsError, Rule
from node.analytics.private.mechanism import Mechanism, NoiseSource
from node.analytics.private.procedure import NoisyTotal, PrivateProcedure
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Totals
from node.analytics.sums.state import (
    FAILED,
    INCONSISTENT,
    OUTCOME_BYTES_MAX,
    Answered,
    Outcome,
    State,
    Transcript,
    Withheld,
    decode_state,
    encode_state,
    transcript_bytes,
)
from node.analytics.sums.words import LIMB_BITS
from node.base.ml.noise import standard_normal

VALUE_WORDS: Final = 3
"""Signed 63 bits, which hold the sum of 2^34 rows."""
_SHARES_MAX: Final = 1 + 2.0**-40
"""Decimal shares may round up. The mechanism's margin covers that."""
_INCONSISTENT: Final = Withheld(
    INCONSISTENT, "The sites' sums are impossible, so a participant sent false ones. Amend the study to find out which."
)

_Round: TypeAlias = tuple[Mechanism, ...]


@dataclass(frozen=True, slots=True)
class _Replay:
    transcript: Transcript
    following: _Round | Outcome


class PrivateComputation:
    """One query's rounds, with the methods of `Computation`. Everything but `contribute` is public."""

    has_groups: Final = False
    """No rule counts the sites that have rows in a group."""

    def __init__(self, procedure: PrivateProcedure, noise: NoiseSource = standard_normal) -> None:
        """Only a simulation passes its own `noise`."""
        self.procedure = procedure
        self._analysis = procedure.analysis
        self._lengths = procedure.lengths
        self._noise = noise
        self._replayed: _Replay | None = None

    @property
    def length(self) -> int:
        """The number of words in every contribution."""
        return VALUE_WORDS * max(self._lengths)

    @property
    def rounds_max(self) -> int:
        """The number of sums before the result."""
        return len(self._lengths)

    @property
    def state_bytes_max(self) -> int:
        """The size of the largest state file."""
        return max(OUTCOME_BYTES_MAX, sum(transcript_bytes(Size(reals=length)) for length in self._lengths))

    def initial(self) -> State:
        """The state before the first sum."""
        return Transcript()

    def encode(self, state: State) -> bytes:
        """The state's file."""
        return encode_state(state)

    def open(self, file: bytes) -> State:
        """Parse a state's file. Raises `AnalyticsError` for a transcript that this query cannot have produced."""
        state = decode_state(file)
        if isinstance(state, Transcript):
            self.pending(state)
        return state

    def outcome(self, state: State) -> Outcome | None:
        """How the query ended, or None if it needs another sum."""
        return None if isinstance(state, Transcript) else state

    def pending(self, state: State) -> _Round:
        """The sums of the next round. Raises `AnalyticsError` if there is none."""
        following = self._replay(state) if isinstance(state, Transcript) else state
        if not isinstance(following, tuple):
            raise AnalyticsError("The state is not one from which this query continues.")
        return following

    def contribute(
        self, state: State, frame: Frame | None, secret: bytes | None = None, *, veto: Rule | None = None
    ) -> NDArray[np.int32]:
        """One site's words for the next sum. `secret` is unused.

        Every call draws new noise, and spends the round's cost. So a site must send only one result for each round.
        """
        assert frame is not None, "a private study has no vetoes"
        assert veto is None
        unit, frame = self._analysis.plan.unit, self.procedure.usable(frame)
        steps = np.concatenate([each.release(frame, unit, self._noise) for each in self.pending(state)])
        low = (1 << LIMB_BITS) - 1
        words = np.concatenate([steps & low, steps >> LIMB_BITS & low, steps >> 2 * LIMB_BITS]).astype(np.int32)
        return np.pad(words, (0, self.length - words.size))

    def advance(self, state: State, total: NDArray[np.integer]) -> State:
        """The state after a sum of all participants' words."""
        steps = np.concatenate([np.full(each.sum.size, each.step) for each in self.pending(state)])
        assert isinstance(state, Transcript)
        if total.shape != (self.length,):
            return _INCONSISTENT
        low, middle, high = total[: VALUE_WORDS * steps.size].astype(np.float64).reshape(VALUE_WORDS, -1)
        values = ((high * 2.0**LIMB_BITS + middle) * 2.0**LIMB_BITS + low) * steps
        transcript = state.extended(Totals(np.zeros(0, np.int64), values))
        following = self._replay(transcript)
        return transcript if isinstance(following, tuple) else following

    def includes(self, state: State, total: NDArray[np.integer], own: NDArray[np.integer]) -> bool:
        """Whether a sum can include a site's `own` words. With noise, any can."""
        return total.shape == own.shape

    def _replay(self, transcript: Transcript) -> _Round | Outcome:
        replayed = self._replayed
        if replayed is None or replayed.transcript is not transcript:
            try:
                with np.errstate(all="ignore"):
                    following = self._follow(transcript)
            except InconsistentSumsError, ArithmeticError, ValueError, IndexError:
                following = _INCONSISTENT
            except AnalyticsError as error:
                following = Withheld(FAILED, str(error))
            replayed = self._replayed = _Replay(transcript, following)
        return replayed.following

    def _follow(self, transcript: Transcript) -> _Round | Outcome:
        steps, done = self.procedure.steps(), len(transcript.totals)
        shares: list[float] = []
        if done > self.rounds_max:
            return _INCONSISTENT
        sums = next(steps)
        for at, length in enumerate(self._lengths):
            mechanisms = tuple(Mechanism(each, self._analysis.query.cost) for each in sums)
            shares += [each.share for each in sums]
            if math.fsum(shares) > _SHARES_MAX or sum(each.size for each in sums) != length:
                break
            if at == done:
                return mechanisms
            if transcript.totals[at].size != Size(reals=length):
                return _INCONSISTENT
            try:
                sums = steps.send(self._split(transcript.totals[at], mechanisms))
            except StopIteration as stop:
                if at + 1 < self.rounds_max:
                    break
                return self._answer(stop.value)
        return Withheld(FAILED, "The query departed from its cost or its rounds. This is a bug in Lepton: report it.")

    def _split(self, totals: Totals, mechanisms: _Round) -> tuple[NoisyTotal, ...]:
        parts = np.split(totals.reals.copy(), np.cumsum([each.sum.size for each in mechanisms])[:-1])
        root = math.sqrt(len(self._analysis.sites))
        return tuple(NoisyTotal(part, each.sd * root) for part, each in zip(parts, mechanisms, strict=True))

    def _answer(self, result: Result) -> Outcome:
        plan, query = self._analysis.plan, self._analysis.query
        private = {"cost": query.cost, "limit": plan.limit, "delta": plan.delta, "unit": plan.unit}
        envelope = {"kind": query.kind, "sites": list(self._analysis.sites), "cohort": query.cohort, "private": private}
        file = encode_state(Answered(envelope | result))
        if len(file) > OUTCOME_BYTES_MAX:
            return Withheld(FAILED, "The result is too large. Ask for fewer variables or groups.")
        answer = decode_state(file)
        assert isinstance(answer, Answered)
        return answer
