"""The allowlist of programs that this member runs, and the training processes (learners) that enforce it."""

import hashlib
import os
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.app.consent.entries.programs import program_permit
from node.app.consent.lifecycle.environments import (
    approved_site_arguments,
    command_environment,
    named_environment,
    package_notes,
)
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.program_files import extra_files_of, hidden_paths, job_logs, job_outputs, private_paths
from node.app.folder.settings import Folder, Settings, read_settings
from node.app.tasks.builtin import TASK_PROGRAMS
from node.base.errors import ExplainedError
from node.base.limits import QUOTA_MB, SHORT_ID_DIGITS
from node.base.machine import usable_cores
from node.base.messages import Message
from node.base.sandbox.bundle import files_in
from node.base.sandbox.environments import Environment
from node.base.sandbox.extra_files import ExtraFiles
from node.base.sandbox.output_folder import OutputFolder
from node.base.types import Digest, OrgId
from node.core.permits import Kind, Name, Stop
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.learning.program.catalog import is_builtin
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.worker.outputs import OutputSettings

if TYPE_CHECKING:
    # Imported lazily: most commands only read the allowlist.
    from node.edge.compute.dask.engine import DaskEngine
    from node.learning.worker.learner import ProcessLearner

DISCARD_NOTE = (
    "note: Discarded the files that the program wrote, such as {}. "
    "They are kept in a job, and by: lepton job check --outputs FOLDER"
)
_NO_PACKAGES = "the job has no program or script, so it uses no packages; remove --environment"


class ProgramRefused(ExplainedError):
    """The operator has not allowed a job's program, or it lacks a package."""


class Programs:
    """One member's allowlist: permits in the journal, and their sources in `programs/`. Methods raise `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._member = folder
        self._folder = folder.programs
        self._journal = journal_of(folder)

    def allow(self, program: Program) -> None:
        """Allow the program in any job or task. Raises `BundleError` for an invalid folder."""
        assert program.source, "a program is allowed with its source"
        files_in(program.source)
        make_private_folder(self._folder)
        write_atomically(self._path(program.digest), program.source.encode(), mode=PRIVATE_MODE)
        self._journal.append(program_permit(program.digest))

    def source_of(self, digest: str) -> str | None:
        """The source of an allowed program, or None."""
        if digest not in self._digests():
            return None
        try:
            return self._path(digest).read_bytes().decode()
        except FileNotFoundError:
            return None

    def allowed(self) -> list[Path]:
        """The sources of all allowed programs, the newest first."""
        permits = sorted(self._journal.read().permits(Kind.PROGRAM), key=lambda permit: permit.time_ms)
        paths = [self._path(permit.name.subject) for permit in reversed(permits)]
        return [path for path in paths if path.exists()]

    def forbid(self, digest: str) -> None:
        """Remove a program from the allowlist. For a built-in task program, remove all its versions."""
        if self._path(digest).exists():
            digest = _lf_digest(self._path(digest))
        for each in self._allowed_forms(digest):
            self._journal.append(Stop(Name.of(Kind.PROGRAM, each), "the program was forbidden"))
            self._path(each).unlink(missing_ok=True)

    def is_allowed(self, program: Program) -> bool:
        """Whether the program is built in or was allowed by the operator."""
        return is_builtin(program) or self.is_digest_allowed(program.digest)

    def is_digest_allowed(self, digest: str) -> bool:
        """Whether the operator allowed the program with this SHA-256; for a built-in program, any version."""
        return bool(self._allowed_forms(digest))

    def require_allowed(self, recipe: bytes, job: str) -> None:
        """Raise `ProgramRefused` if `recipe`, the serialized job specification, has a program that is not allowed."""
        program = JobSpec.lenient(recipe).program
        if program is None:
            return
        if not self.is_allowed(program):
            raise ProgramRefused(
                Message.error(
                    "program-not-allowed",
                    "the job's program is not allowed at this member yet; review it with {lepton program show} "
                    "{job}, then allow it with {lepton program allow} {job}",
                    job=job,
                )
            )

    def package_notes(self, recipe: bytes, environment: str) -> list[str]:
        """Notes on the packages of a job's program, once its source is here. `environment` is a name in node.toml.

        Blocking. Raises `ProgramRefused` if the program cannot run there.
        """
        program = JobSpec.lenient(recipe).program
        if program is None:
            if environment:
                raise ProgramRefused(_NO_PACKAGES)
            return []
        try:
            chosen = named_environment(self._member, environment)
            is_remote = chosen is not None and read_settings(self._member.root).learning.engine == "dask"
            return package_notes(program.source or self.source_of(program.digest) or "", chosen, is_remote=is_remote)
        except ExplainedError as error:
            raise ProgramRefused(str(error)) from error

    def _digests(self) -> list[str]:
        return [permit.name.subject for permit in self._journal.read().permits(Kind.PROGRAM)]

    def _allowed_forms(self, digest: str) -> list[str]:
        """A task's program may be stored under the digest of its CRLF form."""
        versions = _versions(digest)
        stored = [path for path in map(self._path, self._digests()) if path.exists()]
        return [path.stem for path in stored if path.stem in versions or _lf_digest(path) == digest]

    def _path(self, digest: str) -> Path:
        return self._folder / f"{digest}.py"


@lru_cache(maxsize=1024)
def _lf_digest(path: Path) -> str:
    """The SHA-256 of a stored source with LF line endings. Files are named by their content, so it never changes."""
    return hashlib.sha256(path.read_text("utf-8").encode()).hexdigest()


def _versions(digest: str) -> Sequence[str]:
    """The digests that stand for the same program."""
    name = TASK_PROGRAMS.name_of(digest)
    return [digest] if name is None else TASK_PROGRAMS.digests[name]


def learner_of(
    folder: Folder,
    settings: Settings,
    split_key: bytes,
    cluster: DaskEngine | None = None,
    participants_of: Callable[[Digest], Sequence[OrgId]] = lambda _job: (),
    recipe_of: Callable[[Digest], bytes] | None = None,
    rounds_of: Callable[[Digest], int] | None = None,
    read_as_of: Callable[[Digest], Awaitable[Sequence[str]]] | None = None,
    environment_of: Callable[[Digest], Environment | None] = lambda _job: None,
    site_arguments_of: Callable[[Digest], Sequence[str]] = lambda _job: (),
) -> ProcessLearner:
    """The learner for a member's daemon, configured by its settings. It runs only allowed programs.

    `split_key` is the key of the hash that assigns rows to the holdout set. `cluster` is the member's Dask cluster.
    """
    from node.learning.worker.remote import HostSettings, RemoteWorker

    programs, logs, learning = Programs(folder), job_logs(folder), settings.learning
    remote = None
    if learning.engine == "dask":
        assert cluster is not None, "the settings name a cluster"
        host = HostSettings(
            learning.memory_mb,
            learning.device,
            learning.threads,
            learning.workers,
            learning.unconfined,
            learning.outputs_mb,
            settings.compute.shared_folders,
        )
        remote = partial(RemoteWorker, cluster.remote_process, host)
    learner: ProcessLearner = _learner(
        folder,
        settings,
        extra_files_of(folder, settings),
        split_key=split_key,
        workers=learning.workers,
        remote=remote,
        spool_folder=folder.models,
        participants_of=participants_of,
        recipe_of=recipe_of,
        rounds_of=rounds_of,
        read_as_of=read_as_of,
        models_of=lambda job: folder.models / job.hex()[:SHORT_ID_DIGITS],
        environment_of=lambda job, _program: environment_of(job),
        site_arguments_of=lambda job, _program: site_arguments_of(job),
        allows=programs.is_allowed,
        output=lambda job, lines: logs.append(job.hex(), lines, learner.stage_of(job)),
        outputs_of=partial(_lasting_outputs, folder, learning.outputs_mb),
    )
    return learner


def _lasting_outputs(folder: Folder, limit_mb: int, job: Digest) -> OutputSettings:
    advice = Message.of("Copy what you need and run `{lepton job outputs} {job} --delete`", job=job.hex()[:16])
    return OutputSettings(job_outputs(folder, job), limit_mb, advice=advice)


def _learner(folder: Folder, settings: Settings, files: ExtraFiles, **options: Any) -> ProcessLearner:
    from node.learning.worker.learner import ProcessLearner

    learning = settings.learning
    return ProcessLearner(
        settings.org_id,
        **options,
        memory_mb=learning.local_memory_mb,
        files=files,
        unconfined=learning.unconfined,
        source_of=Programs(folder).source_of,
        protected=partial(private_paths, folder, settings),
        hidden=partial(hidden_paths, folder, settings),
        device=learning.device,
        threads=learning.threads or int(os.environ.get("OMP_NUM_THREADS") or usable_cores()),
    )


def local_learner(
    root: Path,
    extra_files_dir: Path | None = None,
    *,
    show_output: bool = False,
    outputs: Path | None = None,
    environment: Path | str = "",
    site_arguments: Sequence[str] | None = None,
) -> ProcessLearner:
    """The learner for a command. It uses the member's settings if `root` is a member's folder.

    `extra_files_dir` is another folder with a program's extra files. `show_output` copies what the program prints to
    standard error. What it writes is kept in the folder `outputs`, or else discarded with a note. `environment` is
    as in `command_environment`. `site_arguments` defaults to those with which the member last approved the program.
    Raises `SettingsError`.
    """
    from node.learning.worker.learner import ProcessLearner

    def site_arguments_of(_job: Digest, program: Program) -> Sequence[str]:
        return approved_site_arguments(Folder(root), program) if site_arguments is None else site_arguments

    folder, output = Folder(root), _print_output if show_output else None
    settings = read_settings(root) if folder.settings.exists() else None
    written = OutputSettings(
        None if outputs is None else OutputFolder(outputs.resolve()),
        QUOTA_MB if settings is None else settings.learning.outputs_mb,
        lambda example: _print_output(None, [DISCARD_NOTE.format(example)]),
    )
    options: dict[str, Any] = {"output": output, "outputs_of": lambda _job: written}
    options["environment_of"] = lambda _job, program: command_environment(root, environment, program.digest)
    options["site_arguments_of"] = site_arguments_of
    if settings is None:
        # A laptop may have no sandbox, and has no node.toml in which to accept that.
        options["unconfined"] = os.environ.get("LEPTON_UNCONFINED") == "1"
        return ProcessLearner(OrgId("here"), files=ExtraFiles([extra_files_dir or Path.cwd()]), **options)
    files = extra_files_of(folder, settings, extra_files_dir)
    return _learner(folder, settings, files, isolates_jobs=False, **options)


def command_notes(root: Path, recipe: bytes, environment: Path | str) -> list[str]:
    """Notes on the packages with which a command runs a job's program. Blocking; raises `ExplainedError`."""
    if (program := JobSpec.lenient(recipe).program) is None:
        if environment:
            raise ProgramRefused(_NO_PACKAGES)
        return []
    return package_notes(program.source, command_environment(root, environment, program.digest))


def _print_output(_job: Digest | None, lines: list[str]) -> None:
    with suppress(OSError, UnicodeError):
        print("\n".join(lines), file=sys.stderr, flush=True)
