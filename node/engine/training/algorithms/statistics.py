"""A study's query: the state is the transcript of the sums so far, and in the end the result.

In round 0, a site may demand that all sites apply the cell rules to their own rows. The state's header records it.

Every member can read a state's digest, and could guess its few counts. So the header has a salt, to which each site
contributes in round 0. The final state has only a hash of it: its readers must not be able to guess the earlier states.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Final, Protocol

from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.queries.registry import computation_for
from node.analytics.spec.plan import Plan, decode_plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.recipe import decode_recipe
from node.analytics.sums.computation import Computation
from node.analytics.sums.state import Answered, Transcript, decode_state, encode_state, salt_line, without_salt
from node.analytics.sums.state import State as QueryState
from node.base.ports import StateReader
from node.base.types import OrgId
from node.core.averaging.sum import Contribution, Int32s, Integers, Total
from node.engine.training.algorithms.interface import Algorithm, Initial, Site, State, VetoError
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import Ending, JobView, TrainingRound
from node.ml import ports
from node.ml.ports import Learner, LearnerError

OWN_CELLS: Final = b"per-site rules\n"
SECRET_BYTES: Final = 32
CACHED_MAX: Final = 32

_plan = lru_cache(maxsize=CACHED_MAX)(decode_plan)


class StudyRows(Protocol):
    """The rows with which this member approved its studies. Methods raise `AnalyticsError` and `OSError`."""

    def why_not(self, study: StudyView, values: int) -> str | None:
        """Why the rows may not be used now, in sums of this many values; None if they may. Raises nothing."""
        ...

    async def begin(self, study: StudyView) -> bool:
        """Record that a query begins. Returns whether the same rows were ever pooled with other owners' rows."""
        ...

    async def contribute(
        self, study: StudyView, query: JobView, state: bytes, secret: bytes, *, own_cells: bool
    ) -> Int32s:
        """This site's words for the next sum. Raises `Blocked` if it must leave the query."""
        ...


def study_of(state: StateReader, query: JobView) -> StudyView:
    """The study of a query. Raises `AnalyticsError` for any other job."""
    study = None if query.study is None else studies.study(view(state, studies.CONTRACT), query.study)
    if study is None or not query.exact:
        raise AnalyticsError("Statistics run only as queries of a study. Ask one with `lepton stats`.")
    return study


def plan_of(study: StudyView) -> Plan:
    """The plan on the ledger. Raises `AnalyticsError` if it is invalid."""
    return _plan(study.terms.plan)


def computation_of(study: StudyView, query: JobView, *, own_cells: bool = False) -> Computation:
    """The rounds of the query on the ledger. Raises `AnalyticsError` if it or its plan is invalid."""
    return _computation(study.terms.plan, query.terms.recipe, study.terms.owners, own_cells)


@lru_cache(maxsize=CACHED_MAX)
def _computation(plan: bytes, recipe: bytes, sites: tuple[str, ...], own_cells: bool) -> Computation:
    return computation_for(Analysis(_plan(plan), decode_recipe(recipe), sites), own_cells=own_cells)


class Statistics(Algorithm):
    """Runs a `Computation`. Create it on the event loop, because it reads the ledger."""

    def __init__(self, state: StateReader, rows: StudyRows, job: JobView, learner: Learner) -> None:
        super().__init__(job, learner)
        with _as_learner_error():
            self._study = study_of(state, job)
        self._rows = rows

    def check_terms(self) -> None:
        super().check_terms()
        if self.job.length not in (0, self._length):
            raise LearnerError(f"The query sums {self._length} values, but the ledger says {self.job.length}.")

    def why_not(self) -> str | None:
        return self._rows.why_not(self._study, self._length)

    async def statistics(self, data: Path) -> ports.Statistics:
        raise LearnerError("A query uses the data with which its study was approved.")

    async def summarize(self, site: Site) -> bytes:
        with _as_learner_error():
            return site.secret("salt") + (OWN_CELLS if await self._rows.begin(self._study) else b"")

    def check_statistics(self, blob: bytes) -> None:
        if len(blob.removesuffix(OWN_CELLS)) != SECRET_BYTES:
            raise LearnerError("This member's stored input to round 0 is invalid.")

    async def initial(self, statistics: Mapping[OrgId, bytes], start: bytes | None) -> Initial:
        own_cells = self._study.owners_changed or any(blob.endswith(OWN_CELLS) for blob in statistics.values())
        salt = salt_line(*(statistics[org] for org in sorted(statistics)))
        return Initial(_state(Transcript(), salt + (OWN_CELLS if own_cells else b"")), self._length)

    def open(self, file: bytes) -> State:
        with _as_learner_error():
            body = without_salt(file).removeprefix(OWN_CELLS)
            return State(body, file.removesuffix(body), ending=_ending(decode_state(body)))

    async def contribute(self, state: State, record: TrainingRound, site: Site) -> Contribution:
        file, secret, own_cells = bytes(state.body), site.secret("statistics"), state.header.endswith(OWN_CELLS)
        with _as_learner_error():
            async with site.heartbeat("computing its sums"):
                return Integers(await self._rows.contribute(self._study, self.job, file, secret, own_cells=own_cells))

    def advance(self, state: State, record: TrainingRound, total: Total, previous: Path | None) -> State:
        if record.candidates != self.job.terms.participants:
            raise LearnerError("The sum of a query must include every participant.")
        with _as_learner_error():
            computation = computation_of(self._study, self.job, own_cells=state.header.endswith(OWN_CELLS))
            return _state(computation.advance(computation.open(bytes(state.body)), total.values()), state.header)

    @property
    def state_bytes_max(self) -> int:
        return computation_of(self._study, self.job).state_bytes_max + len(salt_line() + OWN_CELLS)

    def published_score(self, evaluation: object) -> None:
        return None

    @cached_property
    def _length(self) -> int:
        with _as_learner_error():
            return computation_of(self._study, self.job).length


def _state(state: QueryState, header: bytes) -> State:
    ending = _ending(state)
    return State(encode_state(state), header if ending is None else salt_line(header), ending=ending)


def _ending(state: QueryState) -> Ending | None:
    if isinstance(state, Transcript):
        return None
    return Ending.FINAL if isinstance(state, Answered) else Ending.WITHHELD


@contextmanager
def _as_learner_error() -> Iterator[None]:
    try:
        yield
    except Blocked as blocked:
        raise VetoError(blocked.rule.value) from blocked
    except AnalyticsError as error:
        raise LearnerError(str(error)) from error
