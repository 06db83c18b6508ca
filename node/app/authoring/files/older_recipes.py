"""Adapts a job file's recipe to the network's protocol version."""

from typing import Any

from node.app.authoring.files.forecast_job import series_for_protocol
from node.app.authoring.files.typical_values import typical_for_protocol


def recipe_for_protocol(recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
    """The recipe without the drafted settings that some members may not read, and notes on what that costs."""
    recipe, series_notes = series_for_protocol(recipe, protocol)
    recipe, typical_notes = typical_for_protocol(recipe, protocol)
    return recipe, (*series_notes, *typical_notes)
