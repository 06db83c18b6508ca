"""Compares each total that a member reads with the plain sum of the words that the members have sent."""

from collections import defaultdict

import numpy as np

from node.core.averaging.sum import Int32s
from tests.tools.chained_jobs.scenario import EQUIVOCATIONS, Scenario


class Oracle:
    """Collects `violations`, because a daemon would contain an exception. `sums` counts the job's earlier sums."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._cheater = scenario.cheat and scenario.cheat.org
        self._sent: dict[tuple[str, int], list[bytes]] = defaultdict(list)
        self.violations: list[str] = []

    def sent(self, org: str, sums: int, words: Int32s) -> None:
        """A part of these words leaves a member."""
        vectors = self._sent[org, sums]
        if words.tobytes() not in vectors:
            vectors.append(words.tobytes())
        if org != self._cheater:
            self._require(len(vectors) == 1, f"{org} sent two vectors for sum {sums + 1}")
        self._require((org, sums) != self._scenario.late_veto, f"{org} sent words despite its veto")

    def opened(self, org: str, sums: int, *, is_recorded: bool) -> None:
        """A seed leaves a member. `is_recorded` says whether its journal has a seal for the sum."""
        if org != self._cheater:
            self._require(is_recorded, f"{org} opened its seed for sum {sums + 1} without a seal in its journal")

    def read(self, org: str, sums: int, total: Int32s) -> None:
        """A member computes its next state from this total."""
        if org == self._cheater or self._is_told_a_lie(org, sums):
            return
        is_plain = any(np.array_equal(total, plain) for plain in self._plain_sums(sums))
        self._require(is_plain, f"{org} read another total than the plain sum in sum {sums + 1}")

    def blamed(self, org: str, culprit: str | None) -> None:
        """A member names another as it leaves."""
        if org != self._cheater:
            self._require(culprit in (None, self._cheater), f"{org} blamed {culprit}, which is honest")

    def _plain_sums(self, sums: int) -> list[Int32s]:
        """The totals that a member may read. Only without sealing may the last sender's later words count."""
        sent = {org: self._sent[org, sums] for org in self._scenario.owners}
        if not all(sent.values()):
            return []
        choices = [{org: vectors[0] for org, vectors in sent.items()}]
        if self._cheater and not self._scenario.is_sealed:
            choices.append(choices[0] | {self._cheater: sent[self._cheater][-1]})
        return [sum(np.frombuffer(vector, "<i4") for vector in choice.values()) for choice in choices]

    def _is_told_a_lie(self, org: str, sums: int) -> bool:
        """Without sealing, members notice an equivocation only in their next messages."""
        cheat = self._scenario.cheat
        if cheat is None or self._scenario.is_sealed:
            return False
        return cheat.action in EQUIVOCATIONS and sums == cheat.sums and org in cheat.victims

    def _require(self, condition: bool, message: str) -> None:
        if not condition:
            self.violations.append(message)
