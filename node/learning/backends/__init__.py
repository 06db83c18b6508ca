"""One `Backend` for each way to compute a model. Start with `interface`.

A backend is imported on first use, so a process that handles only trees or scripts never loads torch.
"""

from importlib import import_module
from pathlib import Path
from typing import Any

from node.base.buffers.views import Buffer
from node.learning.backends.interface import Backend
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import Recipe


def backend_for(recipe: Recipe | JobSpec) -> Backend[Any]:
    """The backend of the recipe's family."""
    return backend_named(recipe.family.backend)


def backend_named(name: str) -> Backend[Any]:
    """The `BACKEND` of this package's module `name`."""
    backend: Backend[Any] = import_module(f"{__name__}.{name}").BACKEND
    return backend


def export_model(target: Feature, file: Buffer, sample: Path | None = None) -> bytes:
    """Convert a model file to one of its family's `exports`. See `Backend.export`. Raises `LearnerError`."""
    return backend_for(read_preprocessing(open_model(file)[0]).recipe).export(target, file, sample)
