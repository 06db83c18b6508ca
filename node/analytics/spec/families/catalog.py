"""The families that a query can name. To add one, write its class and list it in `_ALL`."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from node.analytics.errors import AnalyticsError
from node.analytics.spec.families.base import Family
from node.analytics.spec.families.binomial import Binomial
from node.analytics.spec.families.gaussian import Gaussian
from node.analytics.spec.families.links import Identity, Log, Logit
from node.analytics.spec.families.poisson import Poisson

GAUSSIAN: Final = Gaussian(Identity())
BINOMIAL: Final = Binomial(Logit())
POISSON: Final = Poisson(Log())

_ALL: Final = (
    GAUSSIAN,
    BINOMIAL,
    POISSON,
)
FAMILIES: Final[Mapping[str, Family]] = {family.name: family for family in _ALL}
assert len(FAMILIES) == len(_ALL), "each family needs a name of its own"

GUARDED: Final = frozenset({GAUSSIAN, BINOMIAL, POISSON})
"""The families whose sums the rules of guarded studies cover. The rule on leverage assumes a canonical link.

This is not a class attribute, so that neither a subclass nor another link inherits it. For the same reason,
`private/regression/families.py` lists the families of private studies.
"""

if TYPE_CHECKING:
    FamilyName: TypeAlias = str
else:
    FamilyName = Literal[tuple(FAMILIES)]


def family_named(name: str) -> Family:
    """Raises `AnalyticsError` for an unknown name."""
    if name not in FAMILIES:
        *others, last = map(_describe, FAMILIES.values())
        raise AnalyticsError(f"There is no family {name}. Choose {', '.join(others)} or {last}.")
    return FAMILIES[name]


def _describe(family: Family) -> str:
    known_as = family.labels.known_as
    return f"{family.name} ({known_as})" if known_as else family.name
