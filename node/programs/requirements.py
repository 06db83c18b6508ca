"""Checks the packages that a program declares. Lepton never installs them.

A folder declares them in requirements.txt, and any program can use inline script metadata (PEP 723).
"""

import shlex
from importlib import metadata
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version

from node.base.config_files import parse_toml
from node.base.errors import ExplainedError
from node.base.file_limits import OversizedError
from node.programs.bundle import files_in

REQUIREMENTS_MAX: Final = 100
REQUIREMENT_CHARACTERS_MAX: Final = 200
CONSTRAINTS: Final = Path(__file__).with_name("constraints.txt")
"""Lepton's own requirements, in pip's format."""
TIED_TO_TORCH: Final = ("torchvision", "torchaudio")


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
        wanted, version = f"{requirement.name}{requirement.specifier}", installed_version(requirement.name)
        if version is None:
            problems[str(requirement)] = f"{wanted} (not installed)"
        elif not requirement.specifier.contains(version, prereleases=True):
            if (own := _conflicting_constraint(requirement)) is not None:
                raise RequirementError(
                    f"The program requires {wanted}, but Lepton needs {own} ({version} is installed). The program's "
                    "author must relax that requirement. For a Flower app, drafting the job again does so."
                )
            problems[str(requirement)] = f"{wanted} ({version} is installed)"
    if problems:
        raise RequirementError(
            f"The program requires {', '.join(problems.values())}. If you trust these packages, install them in "
            f"Lepton's environment: {install_command(*problems)}"
        )


def install_command(*requirements: str) -> str:
    """A pip command that fails rather than replace one of Lepton's own packages with an unsupported version."""
    # Each release of these needs one release of torch, so pip would replace torch to install their latest.
    is_tied = any(requirement.startswith(TIED_TO_TORCH) for requirement in requirements)
    torch = [f"torch=={Version(metadata.version('torch')).public}"] if is_tied else []
    return f"pip install {shlex.join([*requirements, *torch, '-c', str(CONSTRAINTS)])}"


def installed_version(name: str) -> str | None:
    """The version of a distribution, or None if it is not installed."""
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _conflicting_constraint(requirement: Requirement) -> Requirement | None:
    """Lepton's own requirement for the same package, if no version meets both."""
    for own in (Requirement(line) for line in CONSTRAINTS.read_text().splitlines() if not line.startswith("#")):
        if canonicalize_name(own.name) == canonicalize_name(requirement.name):
            return None if _is_satisfiable(own.specifier & requirement.specifier) else own
    return None


def _is_satisfiable(specifiers: SpecifierSet) -> bool:
    """A range that is not empty contains one of its bounds, or the version just after one."""
    bounds = [Version(one.version.removesuffix(".*")) for one in specifiers if one.operator != "==="]
    after = [f"{'.'.join(map(str, (*bound.release, 0, 0)))}.1" for bound in bounds]
    return any(specifiers.contains(version, prereleases=True) for version in (*map(str, bounds), *after))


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
        dependencies = parse_toml(block.replace("\n#", "\n")).get("dependencies", [])
    except OversizedError as error:
        raise RequirementError(f"The program's `# /// script` block {error}") from error
    except ValueError as error:
        raise RequirementError(f"The program's `# /// script` block is not valid TOML: {error}") from error
    if not isinstance(dependencies, list):
        raise RequirementError("`dependencies` in the program's `# /// script` block must be a list of strings.")
    return [str(dependency) for dependency in dependencies]
