"""What all queries have in common."""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Final, Self, TypeAlias

from pydantic import AfterValidator, Field, model_serializer

from node.analytics.spec.conditions import is_expression, parse_condition
from node.analytics.spec.expressions.predictions import named_fits
from node.analytics.spec.expressions.syntax import CHARACTERS_MAX, parse_expression
from node.analytics.spec.fields import Name, Strict, safe_text
from node.analytics.spec.plan import Conditions
from node.analytics.spec.plan_columns import LEVELS_MAX

EXPRESSIONS_MAX: Final = 32

Label: TypeAlias = Annotated[str, Field(min_length=1, max_length=CHARACTERS_MAX), AfterValidator(safe_text)]
"""A column's name, or the text of an expression."""
Levels: TypeAlias = Annotated[tuple[Name, ...], Field(max_length=LEVELS_MAX)]


class BaseQuery(Strict):
    """A query about one cohort."""

    if TYPE_CHECKING:
        # Each model declares it as a `Literal`. A field here would change the order of the keys in JSON.
        kind: str

    exact_fields: ClassVar[tuple[str, ...]] = ()
    """The options that query versions 3 and 4 added. Only exact studies and local files have them."""
    later_fields: ClassVar[tuple[str, ...]] = ()
    """The fields that later versions added for all studies."""

    cohort: Name = "all"
    where: Conditions = ()
    """Further conditions on the cohort's rows. Guarded studies reject them."""
    cost: int = Field(default=0, ge=0, lt=1 << 62, strict=True)
    """What a query of a private study spends: μ² in millionths. It is 0 in other studies."""

    @property
    @abstractmethod
    def columns(self) -> tuple[str, ...]:
        """The columns that the query reads, which may include `site`."""

    @property
    def complete_columns(self) -> tuple[str, ...]:
        """The columns that must have no missing value in the cohort."""
        return self.columns

    @property
    def valued_columns(self) -> tuple[str, ...]:
        """Those of `columns` whose values matter. The others only group rows, so they may be identifiers."""
        return self.columns

    @property
    def computed_columns(self) -> tuple[str, ...]:
        """The expressions in `columns` and in `where`, which each site computes."""
        return tuple(dict.fromkeys((*self.expression_levels, *filter(is_expression, self.where))))

    @property
    def fits(self) -> tuple[str, ...]:
        """The ids of the earlier fits whose predictions it uses. Raises `AnalyticsError`."""
        return tuple(dict.fromkeys(fit for text in self.computed_columns for fit in named_fits(parse_expression(text))))

    @property
    def expression_levels(self) -> Mapping[str, tuple[str, ...]]:
        """Those of `columns` that are expressions, each with its levels."""
        return {}

    @property
    def ranged_columns(self) -> tuple[str, ...]:
        """The expressions whose pooled range the query needs."""
        return ()

    @property
    def tested_columns(self) -> tuple[str, ...]:
        """The columns in `where`, which may include `site`. Raises `AnalyticsError`."""
        return tuple(name for text in self.where for name in parse_condition(text).columns)

    @property
    def excluding_weights(self) -> str | None:
        """The column of weights, if a weight of 0 excludes its row."""
        return None

    @property
    def event_column(self) -> str | None:
        """The column of the event or outcome, if the query has one."""
        return None

    @model_serializer(mode="wrap")
    def _serialize(self, serialize: Callable[[Self], dict[str, Any]]) -> dict[str, Any]:
        """Omit the optional fields that have their defaults, as stored recipes and results do."""
        fields = serialize(self)
        for name in (*self.exact_fields, *self.later_fields):
            if getattr(self, name) == type(self).model_fields[name].get_default(call_default_factory=True):
                fields.pop(name, None)
        return fields


class ColumnQuery(BaseQuery):
    """A query that names its columns, without a formula."""

    column_fields: ClassVar[tuple[str, ...]]
    """The fields that name a column or an expression, or several."""
    exact_fields: ClassVar[tuple[str, ...]] = ("expressions",)

    expressions: dict[Label, Levels] = Field(default_factory=dict, max_length=EXPRESSIONS_MAX)
    """The names in this query that are expressions, such as `days/365.25`, each with the levels that it has."""

    @property
    def expression_levels(self) -> Mapping[str, tuple[str, ...]]:
        return self.expressions
