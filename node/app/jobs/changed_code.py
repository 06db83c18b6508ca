"""Reads a continued job's new code, and checks that its model still fits the earlier one. All functions block."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from node.app.authoring.drafts.changed_arguments import merged_arguments
from node.app.authoring.drafts.script import draft_script
from node.app.authoring.drafts.script_arguments import portable_arguments
from node.app.authoring.files.jobfile import read_job_file, with_program
from node.app.authoring.files.program_table import require_shareable
from node.app.consent.lifecycle.environments import command_environment
from node.app.folder.program_files import extra_files_of
from node.app.folder.settings import Folder, read_settings
from node.app.jobs.continuation import ContinuationError
from node.app.jobs.proposal import build_start
from node.app.tasks.allowlist import Programs, local_learner
from node.base.buffers.views import Buffer
from node.base.messages import is_warning
from node.learning.program.loader import format_names
from node.learning.script.layout import Layout
from node.learning.script.sketches import changed_frozen
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.fields import Shapes
from node.learning.spec.job import JobSpec
from node.learning.spec.misfit import MISFIT_ADVICE, require_fit
from node.learning.spec.modelfile import open_model, open_start, start_of
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.worker import one_shot


@dataclass(frozen=True, slots=True)
class NewCode:
    """A program that replaces the earlier job's."""

    model: Mapping[str, Any]
    """The recipe's `model`, with its source."""
    shared: Mapping[str, Path] = field(default_factory=dict)
    """The files to share that the earlier job lacks, by digest."""
    evaluates: bool = True


def new_arguments(program: Program, arguments: Sequence[str], data: Path | None) -> list[str]:
    """The script's arguments with these among them. Raises `ScriptError`."""
    old = program.config.get("arguments", ())
    words, _ = portable_arguments(arguments, [] if data is None else [data], {}, {})
    return merged_arguments([*map(str, old)] if isinstance(old, tuple) else [], words)


def read_new_program(program: Program, path: Path) -> NewCode:
    """The earlier job's settings and extra files, with the code in this file or folder. Raises `ExplainedError`."""
    if not path.exists():
        raise ContinuationError(f"{path} does not exist; give --program a Python file or a folder of modules")
    # Messages name the job file, whose folder also locates the program.
    file = path.absolute().with_name("--program")
    recipe = {"model": {"file": path.absolute().name}}
    require_shareable(file, recipe)
    read = with_program(file, recipe)["model"]
    kept = {name: value for name, value in program.model_dump().items() if name not in ("source", "sha256")}
    return NewCode(kept | {name: read[name] for name in ("source", "sha256") if name in read})


def draft_new_script(
    recipe: Recipe,
    job: str,
    folder: Folder,
    scratch: Path,
    *,
    script: Path,
    data: Path,
    arguments: Sequence[str],
    files: Sequence[Path],
    environment: Path | str,
    is_private: bool,
    say: Callable[[str], None],
) -> NewCode:
    """Draft the script in `scratch`, with the extra files of `job` and its `recipe`. Raises `ExplainedError`."""
    program = recipe.model
    assert isinstance(program, Program)
    initial = str(program.config[INITIAL_ARRAYS])
    replaced = {path.name for path in files}
    inherited = {
        name: digest for name, digest in program.files.items() if name != initial and _top(name) not in replaced
    }
    file = scratch / "continued.toml"
    draft = draft_script(
        script,
        file,
        data,
        arguments,
        files=[*_link_files(job, folder, inherited, scratch / "inherited"), *files],
        environment=command_environment(folder.root, environment, program.digest),
        # Only whether there is one matters, because the draft's terms are not used.
        epsilon=1.0 if is_private else None,
    )
    for note in filter(is_warning, draft.notes):
        say(note)
    drafted = read_job_file(file)["recipe"]
    require_shareable(file, drafted)
    model = with_program(file, drafted)["model"]
    new_initial = model["config"][INITIAL_ARRAYS]
    added = {name: digest for name, digest in model["files"].items() if name != new_initial and name not in inherited}
    shared = {digest: scratch / name for name, digest in added.items()}
    model = _with_earlier_files(model, program, inherited, added)
    return NewCode(model, shared, evaluates=bool(drafted["held_out"]))


def require_same_layout(old_source: str, new_source: str) -> None:
    """Raise `LearnerError` unless both drafts of a script average and freeze the same tensors."""
    require_fit(_shapes(old_source), _shapes(new_source))
    names = changed_frozen(old_source, new_source)
    if names is None or names:
        raise _frozen_differ(names or ())


def try_script(recipe: Recipe, folder: Folder, data: Path, environment: Path | str) -> None:
    """Run the script up to its loop, which compares its model with the draft's. Raises `LearnerError`."""
    learner = local_learner(folder.root, environment=environment, site_arguments=())
    one_shot.load_program(learner, canonical_json(recipe.model_dump()), data)


def try_program(recipe: Recipe, model: Buffer, folder: Folder, environment: Path | str) -> None:
    """Build the program's model, and compare it with the model file. Raises `LearnerError`."""
    assert recipe.start is not None
    unstarted = canonical_json(recipe.model_copy(update={"start": None}).model_dump())
    built = build_start(unstarted, folder.root, None, environment)
    assert built is not None
    shapes, _ = open_start(memoryview(built), start_of(built))
    require_fit(read_preprocessing(open_model(model)[0]).tensors, shapes)
    if start_of(built).frozen != recipe.start.frozen:
        raise _frozen_differ(())


def allow_own(recipe: Recipe, folder: Folder) -> None:
    """Allow the code that this member's operator has just named, as `job propose` does."""
    assert isinstance(recipe.model, Program)
    if not Programs(folder).is_allowed(recipe.model):
        Programs(folder).allow(recipe.model)


def source_in(model: Buffer) -> str:
    """The source of a model file's program. The ledger may have only its digest."""
    program = JobSpec.within(open_model(model)[0]).program
    assert program is not None
    return program.source


def _link_files(job: str, folder: Folder, digests: Mapping[str, str], target: Path) -> list[Path]:
    """Link to a job's extra files from `target`. Return the files and folders at its top."""
    store = extra_files_of(folder, read_settings(folder.root)).for_job(bytes.fromhex(job))
    for name, path in store.find_all(digests).items():
        link = target / name
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(path)
    return [target / top for top in dict.fromkeys(map(_top, digests))]


def _with_earlier_files(
    model: Mapping[str, Any], program: Program, inherited: Mapping[str, str], added: Mapping[str, str]
) -> dict[str, Any]:
    """The drafted `model` with the initial model of `program`, so that members need not download another."""
    initial = str(program.config[INITIAL_ARRAYS])
    sizes = {name: size for name, size in program.shared.items() if name == initial or name in inherited}
    return {
        **model,
        "files": {initial: program.files[initial], **inherited, **added},
        "shared": sizes | {name: model["shared"][name] for name in added},
        "config": model["config"] | {INITIAL_ARRAYS: initial},
        "site_arguments": program.model_dump().get("site_arguments", {}),
    }


def _frozen_differ(names: Sequence[str]) -> ContinuationError:
    problem = "The model no longer fits: its frozen tensors differ from those with which the starting model was trained"
    if names:
        problem += f": {format_names(names)}"
    return ContinuationError(f"{problem}. {MISFIT_ADVICE}")


def _top(name: str) -> str:
    return name.partition("/")[0]


def _shapes(source: str) -> Shapes:
    layout = Layout.in_source(source)
    types = layout.parameters | layout.buffers
    return tuple((name, tuple(json.loads(text[text.index("[") :]))) for name, text in types.items())
