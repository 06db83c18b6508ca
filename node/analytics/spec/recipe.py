"""The recipe of a query's job on the ledger. A query has exactly one encoding."""

import json
from typing import Final, Literal

from pydantic import StrictInt, ValidationError

from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import Strict
from node.analytics.spec.query import Query
from node.base.errors import describe_errors
from node.base.messages import Message

STATISTICS: Final = "statistics"
"""The name of the algorithm."""
QUERY_VERSION: Final = 4
"""It fixes the rounds and the result. Queries of earlier versions are only read. See docs/internals/statistics.md."""


class _Recipe(Strict):
    algorithm: Literal["statistics"]
    version: StrictInt
    query: Query


def encode_recipe(query: Query, version: int = QUERY_VERSION) -> bytes:
    """Compact JSON. It omits defaults, so that a new field leaves the encoding of older queries unchanged."""
    fields = {"kind": query.kind, **query.model_dump(mode="json", exclude_defaults=True)}
    recipe = {"algorithm": STATISTICS, "version": version, "query": fields}
    return json.dumps(recipe, sort_keys=True, separators=(",", ":")).encode()


def decode_recipe(recipe: bytes) -> Query:
    """Parse a peer's recipe. Only the output of `encode_recipe` is valid. Raises `AnalyticsError`."""
    return _parse(recipe).query


def recipe_version(recipe: bytes) -> int:
    """The query's version. Raises `AnalyticsError`."""
    return _parse(recipe).version


def _parse(recipe: bytes) -> _Recipe:
    try:
        parsed = _Recipe.model_validate_json(recipe)
    except ValidationError as error:
        # Locations repeat the keys of the input.
        problem = "".join(char if char.isprintable() else "?" for char in describe_errors(error)[:200])
        raise AnalyticsError(f"The query is invalid, or from a newer release: {problem}.") from error
    if not 1 <= parsed.version <= QUERY_VERSION:
        raise AnalyticsError("The query's version is invalid, or from a newer release. Upgrade Lepton.")
    if encode_recipe(parsed.query, parsed.version) != recipe:
        raise AnalyticsError(Message.of("The query's encoding is not canonical. Ask it with `{lepton stats}`."))
    return parsed
