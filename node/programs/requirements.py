"""Checks the packages that a program declares. Lepton never installs them.

A folder declares them in requirements.txt, and any program can use inline script metadata (PEP 723).
"""

import shlex
import tomllib
from importlib import metadata
from typing import Final

from packaging.requirements import Requirement

from node.base.errors import ExplainedError
from node.programs.bundle import files_in

REQUIREMENTS_MAX: Final = 100
REQUIREMENT_CHARACTERS_MAX: Final = 200


class RequirementError(ExplainedError):
    """A program's requirements are invalid or not installed."""


def requirements_of(source: str) -> list[Requirement]:
    """The declared requirements that apply to this platform. Raises `RequirementError`, `BundleError`."""
    files = files_in(source)
    lines = [line.partition("#")[0].strip() for line in files.get("requirements.txt", "").splitlines()]
    declared = [*filter(None, lines), *_inline_dependencies(next(iter(files.values())))]
    if len(declared) > REQUIREMENTS_MAX:
        raise RequirementError(f"The program declares more than {REQUIREMENTS_MAX} requirements.")
    return [requirement for line in declared if (requirement := _parse(line)) is not None]


def require_installed(source: str) -> None:
    """Raise `RequirementError`, with the command that installs what is missing. Raises `BundleError`."""
    problems = {}
    for requirement in requirements_of(source):
        wanted = f"{requirement.name}{requirement.specifier}"
        try:
            version = metadata.version(requirement.name)
        except metadata.PackageNotFoundError:
            problems[str(requirement)] = f"{wanted} (not installed)"
        else:
            if not requirement.specifier.contains(version, prereleases=True):
                problems[str(requirement)] = f"{wanted} ({version} is installed)"
    if problems:
        raise RequirementError(
            f"The program requires {', '.join(problems.values())}. If you trust these packages, install them in "
            f"Lepton's environment: pip install {shlex.join(problems)}"
        )


def _parse(line: str) -> Requirement | None:
    """None if the requirement's marker excludes this platform."""
    try:
        if len(line) <= REQUIREMENT_CHARACTERS_MAX and line.isprintable() and not (parsed := Requirement(line)).url:
            return parsed if parsed.marker is None or parsed.marker.evaluate() else None
    except (ValueError, KeyError):
        pass
    raise RequirementError(
        f"The program declares the invalid requirement {line[:REQUIREMENT_CHARACTERS_MAX]!r}. Write a package name "
        "and optional versions, such as monai>=1.4, without URLs or pip options."
    )


def _inline_dependencies(module: str) -> list[str]:
    _, _, rest = f"\n{module}".partition("\n# /// script\n")
    block, is_closed, _ = f"\n{rest}\n".partition("\n# ///\n")
    if not is_closed:
        return []
    try:
        dependencies = tomllib.loads(block.replace("\n#", "\n")).get("dependencies", [])
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise RequirementError(f"The program's `# /// script` block is not valid TOML: {error}") from error
    if not isinstance(dependencies, list):
        raise RequirementError("`dependencies` in the program's `# /// script` block must be a list of strings.")
    return [str(dependency) for dependency in dependencies]
