"""The slots in which a masked update carries validation scores. See docs/internals/pooled-validation.md.

For each metric, a member sends its number of examples. It sends n x score only once the previous sum has shown that
the total is large enough. Those terms have a second layer of pairwise masks, among the members that were counted, and
nobody holds shares of its seeds. So if one of them drops out, the sum is noise, and never a mean of fewer examples.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Final

import numpy as np

from node.base.types import OrgId
from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.limbs import LIMB_BITS
from node.core.averaging.sum.wide import from_slots, to_slots
from node.learning.spec.pooled_scores import ModelScores, PooledScores
from node.ml.metrics import REPORTED_ROWS_MIN, Evaluation
from node.ml.pooling import COUNT_LIMBS, SCORE_LIMBS, examples_of, mean_of, weighted
from node.ml.selection import Selection

_SALT_LIMBS: Final = 8
_MODELS: Final = 2
"""A sum has room for the round's base and for the model before it, which may still lack a score."""
_TERM_BYTES: Final = -(-SCORE_LIMBS * LIMB_BITS // 8)


@dataclass(frozen=True, slots=True)
class ScoreSlots:
    """The slots of one round."""

    metrics: Sequence[str]
    record: PooledScores
    """The result of the previous round."""
    base_round: int

    @staticmethod
    def length(metrics: int) -> int:
        """The number of slots for this many metrics."""
        return _SALT_LIMBS + metrics * (COUNT_LIMBS + _MODELS * SCORE_LIMBS)

    def encode(
        self, org: OrgId, evaluations: Mapping[int, Evaluation], secret: bytes, pair_secrets: Mapping[OrgId, bytes]
    ) -> Int32s:
        """A member's slots. `pair_secrets` has one for each other member that was counted."""
        counts = [examples_of(evaluations.get(self.base_round), metric) for metric in self.metrics]
        terms = []
        for index, (number, metric) in enumerate(product(self._models, self.metrics)):
            if org not in self.record.members or not self._is_sent(number, metric):
                terms.append(0)
                continue
            term = self._term(evaluations, number, metric)
            masks = (_random(shared, index) * (1 if peer > org else -1) for peer, shared in pair_secrets.items())
            terms.append(sum(masks) + (_random(secret, index) if term is None else term))
        salt = to_slots([_random(secret, len(terms))], _SALT_LIMBS)
        return np.concatenate([salt, to_slots(counts, COUNT_LIMBS), to_slots(terms, SCORE_LIMBS)])

    def decode(self, sums: Int32s, contributors: Sequence[OrgId], selection: Selection) -> PooledScores:
        """The record after the sum of these members' slots."""
        salt, counts, terms = np.split(sums, [_SALT_LIMBS, _SALT_LIMBS + len(self.metrics) * COUNT_LIMBS])
        totals = dict(zip(product(self._models, self.metrics), from_slots(terms, SCORE_LIMBS), strict=True))
        record = self.record
        for number in self._models:
            if (scores := self._scores(number, totals)) is not None:
                record = record.with_scores(scores, selection)
        examples = dict(zip(self.metrics, (max(0, count) for count in from_slots(counts, COUNT_LIMBS)), strict=True))
        if examples[selection.name] < REPORTED_ROWS_MIN:
            record = record.with_too_few(self.base_round, contributors)
        return record.with_counts(contributors, examples, hashlib.sha256(salt.astype("<i4").tobytes()).hexdigest())

    @property
    def _models(self) -> range:
        return range(self.base_round - _MODELS + 1, self.base_round + 1)

    def _is_sent(self, number: int, metric: str) -> bool:
        """No model is scored twice: the means of two sets of members would differ by one member's score."""
        is_scored = any(scores.training_round == number for scores in self.record.recent[-_MODELS:])
        return self.record.examples.get(metric, 0) >= REPORTED_ROWS_MIN and not is_scored

    def _term(self, evaluations: Mapping[int, Evaluation], number: int, metric: str) -> int | None:
        """None if the score doesn't have the examples that were counted, so that the sum must stay unreadable."""
        counted = evaluations.get(self.base_round - 1)
        if counted is None and evaluations:
            return None
        if examples_of(counted, metric) == 0:
            return 0
        if examples_of(evaluations.get(number), metric) != examples_of(counted, metric):
            return None
        return weighted(evaluations[number], metric)

    def _scores(self, number: int, totals: Mapping[tuple[int, str], int]) -> ModelScores | None:
        means, examples = {}, self.record.examples
        for metric in self.metrics:
            mean = mean_of(totals[number, metric], examples[metric]) if self._is_sent(number, metric) else None
            if mean is not None:
                means[metric] = mean
        if not means:
            return None
        counts = {metric: examples[metric] for metric in means}
        return ModelScores(training_round=number, members=self.record.members, means=means, examples=counts)


def _random(secret: bytes, index: int) -> int:
    return int.from_bytes(hashlib.shake_256(secret + index.to_bytes(2, "big")).digest(_TERM_BYTES), "big")
