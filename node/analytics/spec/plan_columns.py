"""The columns that a study's plan declares."""

from typing import Annotated, Literal, Self

from pydantic import AfterValidator, Field, StrictBool, model_validator

from node.analytics.spec.expressions.syntax import CHARACTERS_MAX
from node.analytics.spec.fields import Name, Strict, ascending, distinct, safe_text
from node.analytics.spec.landmarks import TimeUnit
from node.base.messages import Message

LEVELS_MAX = 256
CUTS_MAX = 100
TIME_GRID_MAX = 1_000
CODES_MAX = 16
MAGNITUDE_MAX = 1e15
RANGE_WIDTH_MIN = 1e-12

# Adding zero turns -0.0 into 0.0, so that equal plans have one encoding.
_Number = Annotated[float, Field(strict=True, ge=-MAGNITUDE_MAX, le=MAGNITUDE_MAX), AfterValidator(lambda x: x + 0.0)]
_Codes = Annotated[tuple[Name, ...], Field(max_length=CODES_MAX), AfterValidator(distinct)]
_Expression = Annotated[str, Field(max_length=CHARACTERS_MAX), AfterValidator(safe_text)]


class NumericColumn(Strict):
    """A column of numbers."""

    kind: Literal["numeric"] = "numeric"
    range: tuple[_Number, _Number] | None = None
    """The public lower and upper bound, which a private study needs. Its means and models clip values to them."""
    resolution: Annotated[float, Field(strict=True, ge=1e-12, le=1e12)] | None = None
    """Every value is a multiple of this, and quantiles are searched on that grid. Without it, any float is valid."""
    cuts: Annotated[tuple[_Number, ...], Field(max_length=CUTS_MAX), AfterValidator(ascending)] = ()
    """Ascending edges of the histogram's bins, which are closed on the left. The outer bins are unbounded."""
    time_grid: Annotated[tuple[_Number, ...], Field(max_length=TIME_GRID_MAX), AfterValidator(ascending)] = ()
    """Ascending times at which Kaplan-Meier curves may step. Only columns with a grid are survival times."""
    # Remote clients of the previous release reject a plan with this key, even if it is null.
    time_unit: TimeUnit | None = Field(default=None, exclude_if=lambda unit: unit is None)
    """Guarded curves are then published at its customary times first, such as 5 years. Needs protocol 8."""
    exposure: StrictBool = False
    """Whether `offset(log(column))` is permitted."""
    missing: _Codes = ()
    """Codes that stand for a missing value."""
    boundary_knots: Annotated[tuple[_Number, ...], Field(max_length=2), AfterValidator(ascending)] = ()
    """The default boundary knots of `ns()`. Without them, a formula with `knots` must state its own."""
    date: StrictBool = False
    """Whether it has dates. Queries cannot use those, but derived columns can."""
    identifier: StrictBool = False
    """Whether it has ids, as text or numbers. Results count them, but never show them. See
    docs/statistics.md#repeated-rows."""
    expression: _Expression = ""
    """Derives the column from others, such as `weight / (height / 100)^2`. See docs/derived-columns.md."""
    label: Name | None = None
    """The column's name in tables and figures."""
    unit: Name | None = None
    """Follows the label in tables and figures, such as `mg/dL`. Approvals compare it with the data's schema."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.range is not None and self.range[1] - self.range[0] < RANGE_WIDTH_MIN:
            raise ValueError(Message.of("range must be a lower and a higher number, such as [0, 120]"))
        if len(self.boundary_knots) == 1:
            raise ValueError(Message.of("boundary_knots must be two numbers"))
        if self.identifier and (others := self.model_dump(exclude_defaults=True).keys() - {"identifier", "missing"}):
            raise ValueError(Message.of("an identifier can only have missing codes: remove {key}", key=min(others)))
        if self.time_grid and self.time_grid[0] < 0:
            raise ValueError(Message.of("time_grid must not have negative times"))
        return self


class CategoricalColumn(Strict):
    """A column of categories. A column with only two values, such as 0 and 1, is categorical too."""

    kind: Literal["categorical"] = "categorical"
    levels: Annotated[tuple[Name, ...], Field(min_length=1, max_length=LEVELS_MAX), AfterValidator(distinct)]
    """The first is the reference. Of two levels, the second is the outcome or event."""
    missing: _Codes = ()
    """Codes that stand for a missing value."""
    checkbox: StrictBool = False
    """Whether an empty cell means no, and a mark such as x means yes. The first two levels stand for those."""
    open: StrictBool = False
    """Whether each owner's approval adds the other levels that it has. Only for exact studies."""
    expression: _Expression = ""
    """Derives the column from others, such as `age >= 65`. See docs/derived-columns.md."""
    r_class: Literal["factor", "character"] | None = None
    """With `factor`, levels such as 1 to 4 are labels, not numbers. A derived column gets it from `expression`."""
    label: Name | None = None
    """The column's name in tables and figures."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.checkbox and len(self.levels) < 2:
            raise ValueError(Message.of('a checkbox needs two levels, such as ["no", "yes"]'))
        if self.open and (self.checkbox or self.expression):
            raise ValueError(Message.of("a checkbox or a derived column cannot be `open`: remove that line"))
        if both := [level for level in self.levels if level in self.missing]:
            raise ValueError(Message.of("{level!r} is both a level and a missing code: remove one", level=both[0]))
        return self


Column = Annotated[NumericColumn | CategoricalColumn, Field(discriminator="kind")]
