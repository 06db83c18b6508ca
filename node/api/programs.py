"""PyTorch programs that jobs bring: read, try and allow them."""

import ast
import json
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread, unseen
from node.app.folder.settings import Folder
from node.app.formats.jobfile import read_toml
from node.app.tasks.allowlist import Programs as Allowed
from node.app.tasks.allowlist import own_learner
from node.app.tasks.builtin import KINDS, TASK_PROGRAMS, UNAPPROVED_ON_DATA
from node.base.types import Digest
from node.engine.tasks import TaskStore
from node.engine.tasks.documents import read_inputs
from node.learning.program.catalog import source_to_run
from node.learning.spec.recipe import Program, parse_recipe, program_in

if TYPE_CHECKING:
    # Imported where it is used: it loads torch.
    from node.learning.evaluation.dry_run import Trial

TRAINING = {"epochs": 3, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.001}
"""For a trial without a job file."""
ROUNDS = 3


class Programs:
    """Programs. `which` is a job or a task that brings one, a Python file, or a built-in task program's name."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._allowed = Allowed(Folder(session.folder))

    async def get(self, which: Path | str) -> Program:
        """A program with its source and its SHA-256. For a built-in program, that is the version that runs here."""
        program = await self._find(which)
        source = TASK_PROGRAMS.source_for(program.digest) or source_to_run(program)
        return program.model_copy(update={"source": source})

    async def _find(self, which: Path | str) -> Program:
        if which in KINDS:
            return Program(kind="program", source=TASK_PROGRAMS.sources[str(which)])
        path = Path(which)
        if path.suffix == ".py":
            return Program(kind="program", source=_read(path))
        if tasks := await self._session.client.read("ids", kind="task", begin=str(which)):
            return await self._of_task(tasks)
        (found,) = await self._session.client.jobs(await self._session.find("job", str(which)))
        program = program_in(json.dumps(found["recipe"]).encode())
        if program is None:
            raise InvalidArgument(f"the job {which} brings no program")
        return program

    async def _of_task(self, ids: list[str]) -> Program:
        """The program of a task, which the daemon has fetched from the task's owner."""
        if len(ids) > 1:
            raise InvalidArgument(f"{len(ids)} tasks begin so; to list them: lepton task list")
        (found,) = await self._session.client.read("tasks", task=ids[0])
        if source := TASK_PROGRAMS.source_for(found["program"]):
            return Program(kind="program", source=source)
        task_store = TaskStore(Folder(self._session.folder).tasks)
        try:
            inputs = read_inputs(task_store.document(Digest(bytes.fromhex(ids[0])), found["inputs"]))
        except FileNotFoundError as error:
            raise InvalidArgument(
                f"the program is not here: {found['owner']} gives it only while the task runs, and to members that "
                "lend machines or have the data"
            ) from error
        if inputs.program.digest != found["program"]:
            raise InvalidArgument(f"{found['owner']} gave another program than the task names on the ledger")
        return Program(kind="program", source=inputs.source)

    async def try_out(
        self,
        file: Path | str,
        data: Path | str,
        *,
        label: str = "",
        classes: Sequence[str] = (),
        rounds: int = ROUNDS,
        progress: Progress = unseen,
    ) -> "tuple[bytes, Trial]":
        """Train a program on `data` alone, with the same walls around it as at the others.

        `label` is the column to predict. A program that reads the data itself has `classes` instead, or 0 and 1.
        Returns the recipe too.
        """
        # Imported where it is used: it loads torch.
        from node.learning.worker import one_shot

        path, rows = Path(file), Path(data)
        source = _read(path)
        if "load_data" in functions_in(path, source):
            wanted: Any = {"kind": "categorical", "name": "label", "categories": list(classes)} if classes else "label"
            recipe: dict[str, Any] = {"label": wanted, "columns": [], "training": TRAINING, "seed": 0}
        elif not label:
            raise InvalidArgument("say which column is to be predicted: --label COLUMN")
        else:
            recipe = await run_in_thread(lambda: _drafted(rows, label))
        content = json.dumps({**recipe, "model": {"kind": "program", "source": source}}).encode()
        parse_recipe(content)
        learner = own_learner(self._session.folder, path.parent)
        trial = await run_in_thread(
            lambda: one_shot.try_program(learner, content, rows, rounds, lambda done: progress(done, rounds))
        )
        return content, trial

    async def allow(self, which: Path | str) -> Program:
        """Let this member run a program, in any job that brings it. Read its source first."""
        program = await self.get(which)
        self._allowed.allow(program)
        return program

    def forbid(self, digest: str) -> str:
        """Take an allowance back, named by the first digits of the program's SHA-256. Returns the whole."""
        found = [path for path in self._allowed.allowed() if digest and path.stem.startswith(digest)]
        if len(found) != 1:
            raise InvalidArgument(f"{len(found)} allowed programs begin with {digest!r}: look with lepton program list")
        self._allowed.forbid(found[0].stem)
        return found[0].stem

    def is_allowed(self, program: Program) -> bool:
        """Whether this member runs it on its data: the operator allowed it, or it needs no approval."""
        return TASK_PROGRAMS.name_of(program.digest) in UNAPPROVED_ON_DATA or self._allowed.is_allowed(program)

    def allowed(self) -> list[Path]:
        """The sources of all programs that the operator allowed, the newest first; each named by its SHA-256."""
        return self._allowed.allowed()


def functions_in(file: Path, source: str) -> set[str]:
    """The functions that the source defines, without running it."""
    try:
        return {node.name for node in ast.parse(source).body if isinstance(node, ast.FunctionDef)}
    except (SyntaxError, ValueError) as error:
        raise InvalidArgument(f"{file} is no Python: {error}") from error


def _read(file: Path) -> str:
    try:
        return file.read_text("utf-8-sig")
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read {file}: {error}") from error


def _drafted(data: Path, label: str) -> dict[str, Any]:
    """The recipe that the rows suggest."""
    from node.app.jobs.draft import draft_from_rows

    text = draft_from_rows(data, label).text(source=data.name, out="job.toml", name="A trial", purpose="a trial")
    recipe: dict[str, Any] = read_toml(text)["recipe"]
    return {**recipe, "training": TRAINING}
