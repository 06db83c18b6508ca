"""The base class and the bounded field types of recipes and other documents that come from other members."""

from typing import Annotated, Any, ClassVar, Final

from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    SerializerFunctionWrapHandler,
    StringConstraints,
    ValidationInfo,
    model_serializer,
)

from node.base.text import unsafe_character

VALUE_MAX: Final = 1e30
"""Largest magnitude in a numeric column. Sums of squares of such values don't overflow float64."""
TEXT_LENGTH_MAX: Final = 128
DIMENSIONS_MAX: Final = 64
"""NumPy's limit for a tensor. Multiplying millions of dimensions would block the daemon for minutes."""


def _require_printable(text: str, info: ValidationInfo) -> str:
    if character := unsafe_character(text):
        column = (info.data or {}).get("name")
        where = f"{text!r}" if column is None else f"{text!r} in column {column}"
        raise ValueError(f"must not contain control characters, but {where} has {character}")
    return text


Text = Annotated[str, StringConstraints(min_length=1, max_length=TEXT_LENGTH_MAX), AfterValidator(_require_printable)]
Sha256 = Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]
Shapes = tuple[tuple[str, tuple[int, ...]], ...]
"""Tensors as (name, shape) pairs."""
Number = Annotated[float, Field(ge=-VALUE_MAX, le=VALUE_MAX, allow_inf_nan=False)]


class StrictModel(BaseModel):
    """Base class for immutable, strictly typed models that reject unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False, defer_build=True)
    added: ClassVar[tuple[str, ...]] = ()
    """Fields that are omitted when they have their default value.

    A model's digest covers the recipe's bytes, so adding a field must not change how existing recipes are encoded.
    """

    @model_serializer(mode="wrap")
    def _write(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        fields: dict[str, Any] = write(self)
        for name in self.added:
            if getattr(self, name) == type(self).model_fields[name].default:
                fields.pop(name, None)
        return {name: value for name, value in fields.items() if name not in self.inapplicable}

    @property
    def inapplicable(self) -> tuple[str, ...]:
        """Fields that are always omitted, because the values of other fields rule them out."""
        return ()
