"""Finds the virtual environment and site arguments with which a member or a command runs a program. All block."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from node.app.consent.entries.approvals import NO_PROGRAM, RunOptions, find_options, options_of
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder, read_settings
from node.base.messages import Message
from node.base.sandbox.environments import ENVIRONMENT_VARIABLE, Environment, UnusableEnvironment
from node.base.sandbox.pins import version_warnings
from node.base.sandbox.requirements import OWN_PACKAGES, RequirementError, require_installed
from node.base.types import Digest
from node.core.permits import Kind
from node.learning.spec.models import Program
from node.learning.spec.site_arguments import allowed_choices


class JobEnvironments:
    """The environments and site arguments of a daemon's jobs. Methods raise `ExplainedError`, `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self._attempts: dict[Digest, RunOptions] = {}

    def of(self, job: Digest) -> Environment | None:
        """None stands for Lepton's own."""
        return named_environment(self._folder, self._run_options(job).environment)

    def site_arguments(self, job: Digest) -> tuple[str, ...]:
        """This member's values for the job's script."""
        return self._run_options(job).site_arguments or ()

    @contextmanager
    def trying(self, job: Digest, run: RunOptions) -> Iterator[None]:
        """An approval runs the program before it writes its permit."""
        self._attempts[job] = run
        try:
            yield
        finally:
            del self._attempts[job]

    def _run_options(self, job: Digest) -> RunOptions:
        """Those of the attempt to approve the job, or else of its permit."""
        if (run := self._attempts.get(job)) is not None:
            return run
        options = find_options(journal_of(self._folder).read(), job)
        return NO_PROGRAM if options is None else options.run


def environment_names(folder: Folder) -> list[str]:
    """The names in node.toml. Raises `SettingsError`."""
    return sorted(read_settings(folder.root).learning.environments) if folder.settings.exists() else []


def named_environment(folder: Folder, name: str) -> Environment | None:
    """None for an empty name. An approver cannot give a path, because the daemon would execute what is there.

    Raises `ExplainedError`.
    """
    if not name:
        return None
    if name not in (names := environment_names(folder)):
        raise UnusableEnvironment(
            f"This member has no environment {name!r}. An admin names them under [learning.environments] in "
            f"node.toml, which has: {', '.join(names) or 'none'}."
        )
    path = os.path.expanduser(read_settings(folder.root).learning.environments[name])
    return Environment(name, Path(os.path.abspath(folder.root / path)))


def command_environment(root: Path, given: Path | str = "", program: str = "") -> Environment | None:
    """The environment for a command, given by its name or folder. Raises `ExplainedError`, `OSError`.

    The default is `ENVIRONMENT_VARIABLE`, and then the one with which this member last approved `program`, a digest.
    """
    folder, choice = Folder(root), str(given) or os.environ.get(ENVIRONMENT_VARIABLE, "")
    if not choice:
        return named_environment(folder, _approved_name(folder, program))
    if choice in environment_names(folder):
        return named_environment(folder, choice)
    if not os.path.isdir(path := os.path.expanduser(choice)):
        raise UnusableEnvironment(
            f"The environment {choice!r} is neither a folder nor a name under [learning.environments] in "
            f"{folder.settings}. Give the folder of a virtual environment."
        )
    return Environment(choice, Path(os.path.abspath(path)))


def approved_site_arguments(folder: Folder, program: Program) -> tuple[str, ...]:
    """The values with which this member last approved a script, as far as `program` allows them."""
    if not program.site_arguments or not folder.settings.exists():
        return ()
    return allowed_choices(program.site_arguments, _last_run(folder, program.digest).site_arguments or ())


def package_notes(source: str, environment: Environment | None, *, is_remote: bool = False) -> list[str]:
    """What a person should know before a program runs there. Raises `ExplainedError` if it cannot.

    With `is_remote`, it runs on a cluster, and this machine need not have the environment.
    """
    if environment is None:
        require_installed(source)
        return version_warnings(source, OWN_PACKAGES)
    place = Message.finding("environment-used", "the program runs in the environment {name}", name=environment.name)
    if is_remote and not environment.path.exists():
        return [Message(place, ", which only the cluster has, so its versions were not compared with the program's")]
    packages = environment.inspect().packages
    require_installed(source, packages)
    return [place, *version_warnings(source, packages)]


def unmet_requirements(folder: Folder, source: str) -> str:
    """What to do if Lepton's own environment cannot run a program; otherwise empty. Raises `ExplainedError`."""
    try:
        require_installed(source)
    except RequirementError as error:
        if not (names := _environments_for(folder, source)):
            return str(error)
        options = " or ".join(f"--environment {name}" for name in names)
        return f"Lepton's own environment lacks packages that the program requires. Approve its job with {options}."
    return ""


def _environments_for(folder: Folder, source: str) -> list[str]:
    names = []
    for name in environment_names(folder):
        with suppress(UnusableEnvironment, RequirementError):
            if (environment := named_environment(folder, name)) is not None:
                require_installed(source, environment.inspect().packages)
                names.append(name)
    return names


def _approved_name(folder: Folder, program: str) -> str:
    if not program or not environment_names(folder):
        return ""
    return _last_run(folder, program).environment


def _last_run(folder: Folder, program: str) -> RunOptions:
    permits = sorted(journal_of(folder).read().permits(Kind.JOB, stopped=True), key=lambda permit: permit.time_ms)
    runs = [options_of(permit).run for permit in permits if permit.options]
    return next((run for run in reversed(runs) if run.program == program), NO_PROGRAM)
