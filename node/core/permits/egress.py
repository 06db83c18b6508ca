"""The egress policy: an organisation's limits on all its jobs and studies, even those that it approved earlier."""

import enum
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from node.base.ml.accounting import DEFAULT_DELTA, cost_of
from node.core.permits.entries import Exposure


@dataclass(frozen=True, slots=True)
class EgressPolicy:
    """The table `[egress]` of `node.toml`. None means unlimited."""

    norm_max: float | None = None
    """Updates are clipped to this L2 norm, in parameter units."""
    values_max: int | None = None
    """The most values in an update or a sum. A large model can leak entire rows."""
    require_secure: bool = False
    """Whether inputs must be masked."""
    epsilon_max: float | None = None
    """Each job and study must be (`epsilon_max`, `delta`)-differentially private."""
    delta: float = DEFAULT_DELTA
    contributors_min: int = 1
    """The fewest members whose inputs a sum may have."""
    allow_open_columns: bool = True
    """Whether jobs may share the names of categories that their recipe does not list."""
    k_min: int = 1
    """The smallest allowed k of a study."""
    allow_trees: bool | None = None
    """Whether jobs may sum histograms, whose cells may have one row. By default they may, unless `k_min` is set."""
    allow_exact: bool | None = None
    """Whether studies may be exact. By default they may, unless `k_min` is set."""
    unit: str | None = None
    """Each job and study must be differentially private for the persons that this column identifies."""
    allow_crash_reports: bool = True
    """Whether a job's proposer may learn where its program has crashed."""
    allow_linkage: bool | None = None
    """Whether other members may learn which persons this one has. By default they may, unless `k_min`, `epsilon_max`
    or `unit` is set."""


NO_LIMITS: Final = EgressPolicy()


class Violation(enum.Enum):
    """The setting that a job or study fails."""

    ALLOW_TREES = enum.auto()
    ALLOW_EXACT = enum.auto()
    K_MIN = enum.auto()
    VALUES_MAX = enum.auto()
    NORM_MAX = enum.auto()
    REQUIRE_SECURE = enum.auto()
    EPSILON_MAX = enum.auto()
    UNIT = enum.auto()
    CONTRIBUTORS_MIN = enum.auto()
    ALLOW_OPEN_COLUMNS = enum.auto()


def violations(policy: EgressPolicy, exposure: Exposure, values: int) -> Iterator[Violation]:
    """Each setting that rules out a job or study whose inputs have this many values."""
    if exposure.sums_histograms and not _allows_single_rows(policy, policy.allow_trees):
        yield Violation.ALLOW_TREES
    if exposure.is_exact and not _allows_single_rows(policy, policy.allow_exact):
        yield Violation.ALLOW_EXACT
    if exposure.k is not None and exposure.k < policy.k_min:
        yield Violation.K_MIN
    if policy.values_max is not None and values > policy.values_max:
        yield Violation.VALUES_MAX
    if policy.norm_max is not None and exposure.is_unclipped:
        yield Violation.NORM_MAX
    if policy.require_secure and not exposure.is_masked:
        yield Violation.REQUIRE_SECURE
    if _exceeds_epsilon(policy, exposure.cost):
        yield Violation.EPSILON_MAX
    if policy.unit is not None and (exposure.cost is None or exposure.unit != policy.unit):
        yield Violation.UNIT
    if exposure.contributors < policy.contributors_min:
        yield Violation.CONTRIBUTORS_MIN
    if exposure.has_open_columns and not policy.allow_open_columns:
        yield Violation.ALLOW_OPEN_COLUMNS


def allows_linkage(policy: EgressPolicy) -> bool:
    """A linkage reveals single persons, which a policy against small groups or for differential privacy rules out."""
    if policy.allow_linkage is not None:
        return policy.allow_linkage
    return policy.k_min == 1 and policy.epsilon_max is None and policy.unit is None


def _allows_single_rows(policy: EgressPolicy, setting: bool | None) -> bool:
    if setting is None:
        return policy.k_min == 1
    return setting


def _exceeds_epsilon(policy: EgressPolicy, cost: int | None) -> bool:
    if policy.epsilon_max is None:
        return False
    # Costs don't depend on δ, so a job cannot hide a weak guarantee behind a large δ.
    return cost is None or cost > cost_of(policy.epsilon_max, policy.delta)
