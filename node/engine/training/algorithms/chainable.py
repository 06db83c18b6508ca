"""`Chainable`: an algorithm whose sums can run directly between the members, with rounds as checkpoints."""

from abc import abstractmethod

from node.core.averaging.sum import Int32s
from node.engine.training.algorithms.interface import Algorithm, Site, State
from node.ledger.contracts.training import TrainingRound


class Chainable(Algorithm):
    """In a chained job, these methods replace `contribute` and `advance`.

    Only a query's sums are sealed. In any other job, the last member to send can choose a total, so no rule may rely on
    a value in it, such as a veto. The header of a state must have a salt that only the participants know.
    """

    @abstractmethod
    async def words(self, state: State, site: Site) -> Int32s:
        """This member's integers for the sum after `state`. All members must give as many.

        Every call must give the same, unless the job is private. In a query, so does `site.secret` for one state.
        """

    @abstractmethod
    def after_sum(self, state: State, record: TrainingRound, total: Int32s) -> State:
        """The next state. It runs on a worker thread, and must depend on nothing that changes during the round."""


class Sealable(Chainable):
    """An algorithm whose sums are sealed. Its states determine the numbers of the seals."""

    @abstractmethod
    def sums_in(self, state: State) -> int:
        """The number of sums that have led to an unfinished state."""
