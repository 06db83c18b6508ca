"""The feature importances on a tree job's page."""

import asyncio
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from node.api.shapes import Job
from node.base.ml.ports import LearnerError
from node.engine.training.boosting_log import read_forest
from node.learning.trees.importance import Importance, importances

IMPORTANCES_SHOWN_MAX = 20
MODELS_CACHED_MAX = 16


@dataclass(frozen=True, slots=True)
class Importances:
    """The features with the highest gain."""

    shown: tuple[Importance, ...]
    others: tuple[Importance, ...]
    """The page folds these away."""


async def read_importances(job: Job) -> Importances | None:
    """The importances in a tree job's result; None if this member lacks the file."""
    if job["boosting"] is None or job["model"] is None or job["model_path"] is None:
        return None
    try:
        return await asyncio.to_thread(_importances, Path(job["model_path"]), job["model"])
    except OSError, LearnerError:
        return None


@lru_cache(maxsize=MODELS_CACHED_MAX)
def _importances(path: Path, digest: str) -> Importances:
    """Cached, because a page is rendered again after every block."""
    ranked = importances(read_forest(path))
    return Importances(ranked[:IMPORTANCES_SHOWN_MAX], ranked[IMPORTANCES_SHOWN_MAX:])
