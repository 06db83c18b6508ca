"""Adds the initial model to a job that has a custom program. Imports torch."""

from dataclasses import replace
from pathlib import Path

from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs, local_learner
from node.base.types import Digest
from node.edge.storage import PUBLIC_MODE, make_private_folder, write_atomically
from node.engine.training.files import start_path
from node.learning.spec.modelfile import start_of
from node.learning.spec.recipe import canonical_json, custom_program_in, parse_recipe
from node.learning.worker import one_shot
from node.ledger.contracts.training import JobTerms


def ready_to_propose(terms: JobTerms, folder: Folder, extra_files_dir: Path | None = None) -> JobTerms:
    """Return the terms with the program's initial model, which is generated here, and allowlist the program.

    `extra_files_dir` is the folder with the program's other files. Blocking. Raises `LearnerError`, `OSError`.
    """
    program = custom_program_in(terms.recipe)
    if program is None:
        return terms
    if not Programs(folder).is_allowed(program):
        Programs(folder).allow(program)
    recipe = parse_recipe(terms.recipe)
    if recipe.start is not None:
        return terms
    file = one_shot.build_start_file(local_learner(folder.root, extra_files_dir), terms.recipe)
    start = start_of(file)
    path = start_path(folder.models, Digest(bytes.fromhex(start.sha256)))
    make_private_folder(path.parent)
    write_atomically(path, file, mode=PUBLIC_MODE)
    return replace(terms, recipe=canonical_json(recipe.model_copy(update={"start": start}).model_dump()))
