"""The recipe of a query's job on the ledger. A query has exactly one encoding."""

import json
from typing import Final, Literal

from pydantic import ValidationError

from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import Strict
from node.analytics.spec.query import Query
from node.base.errors import describe_errors

STATISTICS: Final = "statistics"
"""The name of the algorithm."""
VERSION: Final = 1


class _Recipe(Strict):
    algorithm: Literal["statistics"]
    version: Literal[1]
    query: Query


def encode_recipe(query: Query) -> bytes:
    """Compact JSON. It omits defaults, so that a new field leaves the encoding of older queries unchanged."""
    fields = {"kind": query.kind, **query.model_dump(mode="json", exclude_defaults=True)}
    recipe = {"algorithm": STATISTICS, "version": VERSION, "query": fields}
    return json.dumps(recipe, sort_keys=True, separators=(",", ":")).encode()


def decode_recipe(recipe: bytes) -> Query:
    """Parse a peer's recipe. Only the output of `encode_recipe` is valid. Raises `AnalyticsError`."""
    try:
        query = _Recipe.model_validate_json(recipe).query
    except ValidationError as error:
        # Locations repeat the keys of the input.
        problem = "".join(char if char.isprintable() else "?" for char in describe_errors(error)[:200])
        raise AnalyticsError(f"The query is invalid, or from a newer release: {problem}.") from error
    if encode_recipe(query) != recipe:
        raise AnalyticsError("The query's encoding is not canonical. Ask it with `lepton stats`.")
    return query
