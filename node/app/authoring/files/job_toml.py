"""Parses the TOML form of a job file into the values that its JSON form would have."""

import datetime
import json
from typing import Any

from node.base.config_files import parse_toml


def read_toml(text: str) -> dict[str, Any]:
    """Parse a job in TOML. Raises `OversizedError` and `ValueError`, also for values that JSON cannot represent."""

    def refuse(value: Any) -> None:
        raise ValueError(f"put {value} in quotes: job files don't support dates or times")

    fields = parse_toml(text)
    if isinstance(fields.get("keep_until"), datetime.date):
        fields["keep_until"] = fields["keep_until"].isoformat()
    job: dict[str, Any] = json.loads(json.dumps(fields, default=refuse))
    recipe = job.get("recipe")
    if isinstance(recipe, dict) and isinstance(recipe.get("training"), dict):
        recipe["training"].setdefault("batch_rows", None)
    return job
