"""Prepares a job with a custom program: adds its initial model, and stores what its proposer serves. Imports torch."""

import math
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.app.folder.program_files import extra_files_of, make_shared_folder
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.allowlist import Programs, local_learner
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.engine.training.starts import stage_start
from node.learning.spec.columns import Numeric
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import declared_length
from node.learning.spec.recipe import PLAIN_PYTORCH_VERSION, Program, Recipe, StartVersion, canonical_json
from node.learning.spec.size import require_size
from node.learning.training.start_model import with_start
from node.learning.worker import one_shot
from node.ledger.contracts.training import JobTerms
from node.ledger.contracts.training.types import EXPONENT_MAX
from node.ledger.protocol import LATEST
from node.programs.extra_files import STAGED

PLAIN_PYTORCH_SINCE: Final = 3
"""The first protocol version in which every member's daemon supports `PLAIN_PYTORCH_VERSION`."""
_TARGET_MAX: Final = 255
"""The size of a numeric label that declares no range. More would cost small updates their precision."""
OLDER_TRAINING_NOTE: Final = (
    "This network has not adopted protocol version 3, so the job trains as earlier releases did, unlike `lepton job "
    "check`: numeric targets are standardized, a module whose own parameters are frozen stays in evaluation mode with "
    "its children, small 16-bit steps are lost, and most DataLoader settings don't apply. To train as plain PyTorch "
    "does, run `lepton network upgrade` and propose the job again."
)


def ready_to_propose(
    terms: JobTerms, folder: Folder, extra_files_dir: Path | None = None, *, protocol: int = LATEST
) -> JobTerms:
    """Return the terms with the program's initial model, which is generated here, and allowlist the program.

    A source that is kept off the ledger is removed from the terms. `extra_files_dir` is the folder with the program's
    other files, and `protocol` is the network's version. Blocking. Raises `ExplainedError`, `OSError`.
    """
    program = JobSpec.lenient(terms.recipe).program
    if program is None:
        return terms
    if program.source and not Programs(folder).is_allowed(program):
        Programs(folder).allow(program)
    terms = _with_start(terms, folder, extra_files_dir, protocol)
    _store_shared(program, folder, extra_files_dir)
    return replace(terms, recipe=JobSpec.parse(terms.recipe).for_ledger())


def _store_shared(program: Program, folder: Folder, extra_files_dir: Path | None) -> None:
    if program.sha256 is None and not program.shared:
        return
    staged = make_shared_folder(folder, STAGED)
    if program.sha256 is not None and (source := program.source or Programs(folder).source_of(program.digest)):
        write_atomically(staged / program.sha256, source.encode(), mode=PRIVATE_MODE)
    files = extra_files_of(folder, read_settings(folder.root), extra_files_dir)
    for name in program.shared:
        files.stage(name, program.files[name])


def _with_start(terms: JobTerms, folder: Folder, extra_files_dir: Path | None, protocol: int) -> JobTerms:
    recipe = JobSpec.parse(terms.recipe).recipe
    if recipe.start is not None:
        return terms
    version: StartVersion = PLAIN_PYTORCH_VERSION if protocol >= PLAIN_PYTORCH_SINCE else 2
    file = one_shot.build_start_file(local_learner(folder.root, extra_files_dir), terms.recipe, version)
    recipe = with_start(recipe, file, version)
    require_size(declared_length(recipe), protocol)
    stage_start(folder.models, file)
    return replace(terms, recipe=canonical_json(recipe.model_dump()), exponent=_first_exponent(recipe, terms.exponent))


def _first_exponent(recipe: Recipe, usual: int) -> int:
    """The range of the first round's updates, in which a model's output may move from zero to the size of its label."""
    if not isinstance(recipe.label, Numeric) or not recipe.has_raw_targets or recipe.label.transform != "none":
        return usual
    largest = _TARGET_MAX if recipe.label.range is None else max(map(abs, recipe.label.range))
    return min(max(usual, math.frexp(largest)[1]), EXPONENT_MAX)
