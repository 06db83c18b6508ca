"""Custom programs for jobs and tasks: review, dry runs and the allowlist."""

import ast
import json
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.arguments import is_model_file
from node.api.errors import InvalidArgument
from node.api.session import Progress, Question, Session, no_progress, run_in_thread
from node.api.training.files import program_of
from node.app.authoring.files.job_toml import read_toml
from node.app.authoring.files.program_table import source_fields
from node.app.consent.lifecycle.terms_file import has_shown_several_programs
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.data_links import data_folders
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs as Allowed
from node.app.tasks.allowlist import local_learner
from node.app.tasks.builtin import KINDS, TASK_PROGRAMS, UNAPPROVED_ON_DATA
from node.base.messages import Message, has_code
from node.base.ml.ports import LearnerError
from node.base.sandbox.bundle import SOURCE_BYTES_MAX, BundleError, files_in, read_program, require_reviewable
from node.base.types import Digest
from node.edge.rpc import topics
from node.edge.rpc.actor import caller
from node.edge.rpc.compute_shapes import LedgerTask
from node.learning.program.catalog import source_to_run
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import WITHOUT_LABEL

if TYPE_CHECKING:
    # Imported lazily: loads torch.
    from node.learning.evaluation.dry_run import Trial

_ALIASES = (ast.Name, ast.Attribute, ast.Lambda, ast.Tuple)
TRAINING = {"epochs": 3, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.001}
"""Training settings for a dry run without a job file."""
ROUNDS = 3
_MISSING_SETTING = re.compile(r"failed in (build_model|load_data)\b[^:]*: KeyError")
_NEEDS_JOB_FILE = Message.of(
    "This check passes no `config` or `files`. If the program needs them, list them in a job file and run: "
    "{lepton job check} JOB_FILE --data DATA"
)


class Programs:
    """Custom programs and this member's allowlist.

    `which` is a job or task id (or a prefix that is unique among both), a Python file or folder, a model file, or the
    name of a built-in task program.

    Example::

        print((await member.programs.get("3f9a")).source)
        await member.programs.allow("3f9a")
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._allowed = Allowed(Folder(session.folder))

    async def get(self, which: Path | str) -> Program:
        """Return a program's source and SHA-256. For a built-in program, this is the version that runs here.

        Raises:
            InvalidArgument: `which` is unknown or ambiguous, or has no program that is available here, or the source
                has invisible characters that could hide code.
        """
        program = await self._find(which)
        source = TASK_PROGRAMS.source_for(program.digest) or source_to_run(program)
        try:
            require_reviewable(source)
        except BundleError as error:
            raise InvalidArgument(
                Message.of("the program could hide code, so its author must change it: {error}", error=error)
            ) from error
        return program.model_copy(update={"source": source})

    async def _find(self, which: Path | str) -> Program:
        if which in KINDS:
            return Program(kind="program", source=TASK_PROGRAMS.sources[str(which)])
        path = Path(which)
        # A folder that is named like an id must not stand in for that job's program.
        is_id = re.fullmatch("[0-9a-f]*", str(which)) is not None
        if path.suffix == ".py" or (not is_id and await run_in_thread(path.is_dir)):
            return _program(_read(path))
        # A command passes as text the path that `--model` takes, whatever its suffix.
        if is_model_file(which) or (not is_id and await run_in_thread(path.is_file)):
            return await run_in_thread(lambda: _program_in_model(path))
        tasks = await self._session.client.query(topics.IDS, kind="task", begin=str(which))
        jobs = await self._session.client.query(topics.IDS, kind="job", begin=str(which))
        # Any member can create an id with a given prefix between `show` and `allow`.
        if len(tasks) + len(jobs) > 1:
            raise InvalidArgument(
                Message.of(
                    "more than one job or task id begins with {which!r}; use more digits, and review the program "
                    "again. To list them: {lepton job list}, {lepton task list}",
                    which=str(which),
                )
            )
        if tasks:
            return await self._of_task(tasks[0])
        program = await program_of(self._session, await self._session.find("job", str(which)))
        if program is None:
            raise InvalidArgument(f"job {which} has no custom program")
        return program

    async def _of_task(self, id_: str) -> Program:
        """Return a task's program, which the daemon has fetched from the member that submitted the task."""
        # Imported lazily: they load the task engine.
        from node.api.compute.stores import task_store_of
        from node.engine.tasks.documents import read_inputs

        (task,) = await self._session.client.query(topics.TASKS, task=id_)
        if source := TASK_PROGRAMS.source_for(task["program"]):
            return Program(kind="program", source=source)
        task_store = task_store_of(self._session)
        try:
            inputs = read_inputs(task_store.document(Digest(bytes.fromhex(id_)), task["inputs"]))
        except FileNotFoundError as error:
            raise InvalidArgument(
                Message.of(
                    "this member has not received the task's program: {owner} shares it only while the task runs, "
                    "with members that offer compute or own the data. If it has just started, try again shortly",
                    owner=task["owner"],
                )
            ) from error
        if inputs.program.digest != task["program"]:
            raise InvalidArgument(
                Message.of(
                    "{owner} sent a program that doesn't match the task's digest on the ledger", owner=task["owner"]
                )
            )
        return _program(inputs.source)

    async def try_out(
        self,
        file: Path | str,
        data: Path | str,
        *,
        label: str = "",
        classes: Sequence[str] = (),
        rounds: int = ROUNDS,
        progress: Progress = no_progress,
    ) -> "tuple[bytes, Trial]":
        """Dry-run a program on local data, in the same sandbox that other members use.

        What the program prints, and its tracebacks, go to standard error.

        Args:
            file: The program's Python file or folder.
            data: The training data, a file or a folder.
            label: The column to predict. Required unless the program defines `load_data`.
            classes: The class names, for a program that defines `load_data`. Without them, the label is 0 or 1 if
                that fits the examples, and otherwise the job has no label.
            rounds: The number of training rounds.
            progress: Called with the rounds completed and the total.

        Returns:
            The generated recipe (training configuration) as JSON, and the result of the run.

        Raises:
            InvalidArgument: The file is unreadable or not valid Python, or `label` is missing.
        """
        # Imported lazily: loads torch.
        from node.learning.worker import one_shot

        path, rows = Path(file), Path(data)
        source = _read(path)
        functions = functions_in(path, source)
        is_label_optional = "load_data" in functions and not (classes or label)
        if "load_data" in functions:
            target: Any = {"kind": "categorical", "name": "label", "categories": list(classes)} if classes else "label"
            recipe: dict[str, Any] = {"label": target, "columns": [], "training": TRAINING, "seed": 0}
        elif not label:
            raise InvalidArgument("specify the column to predict with --label COLUMN")
        else:
            recipe = await run_in_thread(lambda: _draft_recipe(rows, label))

        def run(changes: dict[str, Any]) -> "tuple[bytes, Trial]":
            content = json.dumps({**recipe, **changes, "model": {"kind": "program", **source_fields(source)}}).encode()
            JobSpec.parse(content)
            learner = local_learner(self._session.folder, path.parent, show_output=True)
            try:
                trial = one_shot.try_program(learner, content, rows, rounds, lambda done: progress(done, rounds))
            except LearnerError as error:
                if not _MISSING_SETTING.search(str(error)):
                    raise
                raise LearnerError(
                    Message.of("{error}. {needs_job_file}", error=error, needs_job_file=_NEEDS_JOB_FILE)
                ) from error
            # Only a job file can declare a table.
            notes = tuple(note for note in trial.notes if not has_code(note, "shared-table"))
            return content, replace(trial, notes=notes)

        if not (is_label_optional and {"loss", "evaluate"} <= functions):
            try:
                return await run_in_thread(lambda: run({}))
            except LearnerError as error:
                if not (is_label_optional and has_code(str(error), Message(WITHOUT_LABEL).code)):
                    raise
                self._session.say("The examples or outputs do not fit a 0/1 label. Trying a job without a label.")
        return await run_in_thread(lambda: run({"label": None}))

    async def allow(self, which: Path | str) -> Program:
        """Add a program to the allowlist, so that any job may run it here. Review its source first."""
        return await self._allow(await self.get(which), which)

    async def allow_task(self, task: str, digest: str) -> Program:
        """Like `allow` for a task's program, but after confirmation, and only if it is the one that you have read.

        Args:
            task: The task's id or a unique prefix.
            digest: The SHA-256 of the program, as `get` returned it.

        Raises:
            InvalidArgument: The task has another program, or this machine has no sandbox.
        """
        # Imported lazily: loads the contract of resources.
        from node.api.compute.machines import require_sandbox_for_others

        id_ = (await self._session.find("task", task)).hex()
        (record,) = await self._session.client.query(topics.TASKS, task=id_)
        program = await self.get(id_)
        if program.digest != digest:
            raise InvalidArgument(
                Message.of("nothing was allowed, because the task has another program; read it again")
            )
        await require_sandbox_for_others(self._session)
        self._session.confirm(_allow_question(record, program))
        return await self._allow(program, id_)

    async def _allow(self, program: Program, which: Path | str) -> Program:
        subject: dict[str, Any] = {}
        prefix = str(which).lower()
        is_id = re.fullmatch("[0-9a-f]*", prefix) is not None
        for kind in ("job", "task") if is_id else ():
            if ids := await self._session.client.query(topics.IDS, kind=kind, begin=prefix):
                subject[kind] = ids[0]
        # Checked after the source is read, so that the record has the terms from which it came.
        if is_id and await run_in_thread(lambda: has_shown_several_programs(Folder(self._session.folder), prefix)):
            raise InvalidArgument(
                Message.error(
                    "program-ambiguous",
                    "nothing was allowed, because the ledger has shown more than one job or task under {which}. "
                    "Use more digits, and review the program again. If the full id is refused too, a quorum may have "
                    "forged the ledger's state: compare it with those of members that you trust",
                    which=str(which),
                )
            )
        await self._session.require_record("program-allowed", **subject, sha256=program.digest)
        self._allowed.allow(program)
        return program

    def forbid(self, digest: str) -> str:
        """Remove a program from the allowlist by SHA-256 prefix, and return its full digest.

        Raises:
            InvalidArgument: The prefix doesn't match exactly one allowed program.
        """
        matches = [path for path in self._allowed.allowed() if digest and path.stem.startswith(digest)]
        if len(matches) != 1:
            raise InvalidArgument(
                Message.of(
                    "{count} allowed programs begin with {digest!r}; to list them: {lepton program list}",
                    count=len(matches),
                    digest=digest,
                )
            )
        self._allowed.forbid(matches[0].stem)
        AuditTrail(Folder(self._session.folder)).record("program-forbidden", actor=caller(), sha256=matches[0].stem)
        return matches[0].stem

    def is_allowed(self, program: Program) -> bool:
        """Whether a program may run on this member's data: it is on the allowlist or needs no approval."""
        return TASK_PROGRAMS.name_of(program.digest) in UNAPPROVED_ON_DATA or self._allowed.is_allowed(program)

    def data_folders(self) -> list[str]:
        """List the folders, and links to folders, in the member's `data` folder. A program can train on them."""
        return data_folders(self._session.folder)

    def allowed(self) -> list[Path]:
        """List the source files of allowed programs, newest first. Each is named after its SHA-256."""
        return self._allowed.allowed()


def functions_in(file: Path, source: str) -> set[str]:
    """Return the names of the functions that the entry module defines, imports or assigns, without executing it."""
    try:
        modules = [ast.parse(text, name).body for name, text in files_in(source).items() if name.endswith(".py")]
    except (SyntaxError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"{file} is not valid Python: {error}") from error
    imports = [node for node in modules[0] if isinstance(node, ast.ImportFrom) and len(modules) > 1]
    imported = {alias.asname or alias.name for node in imports for alias in node.names}
    visible = modules if "*" in imported else modules[:1]
    statements = [node for module in visible for node in module]
    # Only aliases count: the result of a call, as in `run = wandb.init()`, is rarely a function.
    aliases = [node for node in statements if isinstance(node, ast.Assign) and isinstance(node.value, _ALIASES)]
    targets = [part for node in aliases for part in ast.walk(node)]
    assigned = {part.id for part in targets if isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store)}
    return imported | assigned | {node.name for node in statements if isinstance(node, ast.FunctionDef)}


def _allow_question(task: LedgerTask, program: Program) -> Question:
    words = Message.of("Allow the program of the task {name!r} from {owner}?", name=task["name"], owner=task["owner"])
    notes = [
        Message.of("The program's SHA-256 is {digest}.", digest=program.digest),
        Message.of("Any job or task of any member may then run it here, without another review."),
        Message.of("On data that you have approved or granted, it can read all rows, and hide them in its results."),
    ]
    if task["data"]:
        notes.append(Message.of("This task reads: {data}.", data=", ".join(task["data"])))
    return Question(words=words, notes=tuple(notes))


def _program(source: str) -> Program:
    if not source or len(source) > SOURCE_BYTES_MAX:
        raise InvalidArgument(f"a program must have 1 to {SOURCE_BYTES_MAX} characters")
    files_in(source)
    return Program.model_validate({"kind": "program", **source_fields(source)})


def _program_in_model(file: Path) -> Program:
    # Imported lazily: they load NumPy.
    from node.api.training.model_files import read_model_file
    from node.learning.spec.modelfile import open_model

    program = JobSpec.within(open_model(read_model_file(file))[0]).program
    if program is None or not program.source:
        raise InvalidArgument(f"the model {file} has no custom program")
    return program


def _read(file: Path) -> str:
    try:
        return read_program(file)
    except BundleError as error:
        raise InvalidArgument(str(error)) from error


def _draft_recipe(data: Path, label: str) -> dict[str, Any]:
    """Infer a recipe from a table."""
    from node.app.authoring.drafts.job import draft_from_rows

    text = draft_from_rows(data, label).text(source=data.name, out="job.toml", name="A trial", purpose="a trial")
    recipe: dict[str, Any] = read_toml(text)["recipe"]
    return {**recipe, "training": TRAINING}
