"""Derives the job that the baselines of `lepton simulate` and `lepton spawn` train from the federated one."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from node.app.authoring.files.job_proposal import JobProposal
from node.app.authoring.files.jobfile import read_proposal
from node.base.limits import GROUP_IDS
from node.learning.spec.job import JobSpec
from node.ledger.protocol import LATEST

_KEPT_FIELDS: Final = ("name", "purpose", "rounds", "recipe", "patience")


@dataclass(frozen=True, slots=True)
class BaselineJob:
    """The job of one site that shares nothing, and so needs no aggregation and no noise."""

    document: dict[str, Any]
    """The contents of its job file."""
    proposal: JobProposal


def baseline_job(file: Path, document: Mapping[str, Any], spec: JobSpec) -> BaselineJob:
    """`document` has the contents of the job file, and `spec` its recipe. Raises `JobFileError`, `LearnerError`."""
    kept = {name: document[name] for name in _KEPT_FIELDS if name in document}
    unit = spec.recipe.privacy_unit
    if unit not in (None, GROUP_IDS) and spec.holds_out:
        # The same persons must be held out.
        kept["recipe"] = {**kept["recipe"], "held_out": unit}
    elif spec.recipe.privacy is not None and spec.recipe.history is None:
        # Without privacy, `time` would change the split.
        kept["recipe"] = {name: value for name, value in kept["recipe"].items() if name != "time"}
    return BaselineJob(kept, read_proposal(file, job=kept, count=1, protocol=LATEST))
