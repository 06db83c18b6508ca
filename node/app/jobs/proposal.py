"""Prepares a job with a custom program for the ledger.

Only `build_start` runs the program, and it needs no member, so a remote proposer calls it on its own machine. The
member checks what was uploaded with `check_uploads`, and stores what it will serve with `stage`. All functions block.
"""

import math
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from node.app.authoring.files.recipe_size import ledger_json
from node.app.folder.program_files import extra_files_of, make_shared_folder
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.allowlist import Programs, local_learner
from node.base.atomic_files import atomic_write
from node.base.buffers.mapped import read_or_map
from node.base.buffers.views import Buffer
from node.base.errors import ExplainedError
from node.base.sandbox.bundle import files_in, require_reviewable
from node.base.sandbox.extra_files import STAGED, digest_of, is_code
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.engine.training.starts import stage_start
from node.learning.program.start_recipe import with_start
from node.learning.spec.first_range import first_exponent
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, is_finite, is_model, open_start, start_of
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import declared_length
from node.learning.spec.settings import BATCHNORM_PROGRESS_VERSION
from node.learning.spec.size import require_size
from node.ledger.contracts.training import JobTerms


class UploadRefused(ExplainedError):
    """An uploaded proposal is incomplete, or its files are not those that its job names."""


def ready_to_propose(
    terms: JobTerms,
    folder: Folder,
    extra_files_dir: Path | None = None,
    *,
    environment: Path | str = "",
) -> JobTerms:
    """Do all steps for the member's own operator, and allowlist the program. Returns the terms for the ledger.

    `extra_files_dir` is the folder with the program's other files. Raises `ExplainedError`, `OSError`.
    """
    program = JobSpec.lenient(terms.recipe).program
    if program is None:
        return terms
    if program.source and not Programs(folder).is_allowed(program):
        Programs(folder).allow(program)
    start = build_start(terms.recipe, folder.root, extra_files_dir, environment)
    terms = for_ledger(terms, start)
    shared: dict[str, Path] = {}
    if program.shared:
        files = extra_files_of(folder, read_settings(folder.root), extra_files_dir)
        shared = {program.files[name]: files.find(name, program.files[name]) for name in program.shared}
    stage(folder, program, start, shared)
    return terms


def build_start(recipe: bytes, root: Path, extra_files_dir: Path | None, environment: Path | str = "") -> bytes | None:
    """Run the program in a sandbox for its initial parameters; None if the recipe names a start file already.

    `root` need not be a member's folder. Raises `LearnerError`.
    """
    # Imported lazily: loads torch.
    from node.learning.worker import one_shot

    if JobSpec.parse(recipe).recipe.start is not None:
        return None
    learner = local_learner(root, extra_files_dir, environment=environment)
    return one_shot.build_start_file(learner, recipe, BATCHNORM_PROGRESS_VERSION)


def check_uploads(recipe: bytes, start: Path | None, files: Sequence[Path]) -> tuple[Buffer | None, dict[str, Path]]:
    """Return the start file, and the shared files by digest. Raises `ExplainedError`, `OSError`.

    Whatever the job would serve must have been uploaded. Otherwise a digest from the ledger would be enough to have
    this member send another job's model, source or files to participants of the uploader's choice.
    """
    spec = JobSpec.parse(recipe)
    if spec.claims_start:
        raise UploadRefused("a remote proposal cannot name an initial model; remove `start` from [recipe]")
    if (program := spec.program) is None:
        if start is not None or files:
            raise UploadRefused("only a job with a program takes uploaded files")
        return None, {}
    if not program.source:
        raise UploadRefused("a remote proposal must include its program's source, not only its digest")
    files_in(program.source)
    require_reviewable(program.source)
    if start is None:
        raise UploadRefused("a job with a program needs its initial parameters; propose it with the Lepton client")
    return _read_start(start), _shared_among(program, files)


def for_ledger(terms: JobTerms, start: Buffer | None) -> JobTerms:
    """The terms with this start file, and without a source that is kept off the ledger. Raises `LearnerError`."""
    if start is not None:
        recipe = with_start(JobSpec.parse(terms.recipe).recipe, start, BATCHNORM_PROGRESS_VERSION)
        require_size(declared_length(recipe))
        exponent = first_exponent(recipe, terms.exponent)
        terms = replace(terms, recipe=ledger_json(recipe), exponent=exponent)
    return replace(terms, recipe=JobSpec.parse(terms.recipe).for_ledger())


def stage(folder: Folder, program: Program, start: Buffer | None, shared: Mapping[str, Path]) -> None:
    """Store copies of what the proposer serves. `shared` has verified files by digest. Raises `OSError`."""
    if start is not None:
        stage_start(folder.models, start)
    if program.sha256 is None and not shared:
        return
    staged = make_shared_folder(folder, STAGED)
    if program.sha256 is not None and (source := program.source or Programs(folder).source_of(program.digest)):
        write_atomically(staged / program.sha256, source.encode(), mode=PRIVATE_MODE)
    for digest, path in shared.items():
        with path.open("rb") as original, atomic_write(staged / digest) as copy:
            shutil.copyfileobj(original, copy, 1 << 20)


def _read_start(path: Path) -> Buffer:
    if path.stat().st_size > MODEL_FILE_BYTES_MAX:
        raise UploadRefused(f"the initial parameters exceed the limit of {MODEL_FILE_BYTES_MAX >> 20} MiB")
    file = read_or_map(path)
    try:
        shapes, parameters = open_start(memoryview(file), start_of(file))
    except (ValueError, OverflowError) as error:
        raise UploadRefused("the initial parameters are empty, too many, or have an invalid header") from error
    sizes = [-1 if min(shape, default=0) < 0 else math.prod(shape) for _, shape in shapes]
    if min(sizes, default=0) < 0 or 4 * sum(sizes) != len(parameters):
        raise UploadRefused("the initial parameters are truncated, or don't have the shapes in their header")
    if is_model(file) or not is_finite(parameters):
        raise UploadRefused("the initial parameters must be finite, and not a trained model's file")
    return file


def _shared_among(program: Program, files: Sequence[Path]) -> dict[str, Path]:
    uploaded = {digest_of(path): path for path in files}
    for name, size in program.shared.items():
        if is_code(name):
            raise UploadRefused(f"{name} is code, which belongs in the program's folder where it is reviewed")
        if (path := uploaded.get(program.files[name])) is None or path.stat().st_size != size:
            raise UploadRefused(f"no upload has the SHA-256 and the size of the shared file {name}; propose it again")
    if uploaded.keys() - {program.files[name] for name in program.shared}:
        raise UploadRefused("an uploaded file is not among those that the job shares")
    return uploaded
