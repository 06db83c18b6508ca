"""The options with which a caller changes a continued job."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from node.api.errors import InvalidArgument
from node.app.authoring.files.overrides import parse_setting

ARGUMENTS: Final = "recipe.model.config.arguments"


@dataclass(frozen=True, slots=True)
class Changes:
    """The arguments of `Jobs.continue_from` that change the job."""

    settings: Mapping[str, Any] = field(default_factory=dict)
    arguments: tuple[str, ...] = ()
    script: Path | None = None
    program: Path | None = None
    data: Path | None = None
    files: tuple[Path, ...] = ()
    environment: Path | str = ""

    @staticmethod
    def of(
        settings: Mapping[str, Any] | Sequence[str],
        arguments: Sequence[str],
        script: Path | str | None,
        program: Path | str | None,
        data: Path | str | None,
        files: Sequence[Path | str],
        environment: Path | str,
    ) -> Changes:
        """Check what doesn't depend on the job. Raises `InvalidArgument`, `JobFileError`."""
        if isinstance(settings, str):
            settings = [settings]
        if isinstance(arguments, str) or not all(isinstance(word, str) for word in arguments):
            raise InvalidArgument('the arguments must be a list of strings, such as ["--lr", "0.1"]')
        if script is not None and program is not None:
            raise InvalidArgument("specify either --script or --program")
        if script is not None and data is None:
            raise InvalidArgument("the new script runs up to its loop, so give it your data with --data PATH")
        if files and script is None:
            raise InvalidArgument("--file applies only to --script")
        named = dict(settings if isinstance(settings, Mapping) else map(parse_setting, settings))
        if arguments and ARGUMENTS in named:
            raise InvalidArgument(f"give the script's arguments either after `--` or as {ARGUMENTS}")
        return Changes(
            settings=named,
            arguments=tuple(arguments),
            script=_optional_path(script),
            program=_optional_path(program),
            data=_optional_path(data),
            files=tuple(map(Path, files)),
            environment=environment,
        )


def _optional_path(path: Path | str | None) -> Path | None:
    return None if path is None else Path(path)
