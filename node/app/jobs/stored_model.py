"""Checks a job's model file before a command uses it. Releases before 0.4.0 stored any file that a quorum agreed on."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from node.learning.spec.approval import require_approved
from node.learning.spec.modelfile import preprocessing_of
from node.learning.spec.recipe import canonical_json
from node.ml.ports import LearnerError


def require_job_model(job: Mapping[str, Any], path: Path) -> None:
    """Raise `LearnerError` unless the file has the recipe of `job`, the JSON of `lepton job show`. Blocking."""
    try:
        preprocessing = preprocessing_of(path)
    except OSError as error:
        raise LearnerError(f"cannot read the model {path}: {error.strerror}") from error
    try:
        require_approved(canonical_json(job["recipe"]), preprocessing)
    except LearnerError as error:
        raise LearnerError(
            f"{path} is not a model of the approved job: {str(error).rstrip('.')}. Do not trust this job's results."
        ) from error
