"""Checks the packages that a program declares. Lepton never installs them.

A folder declares them in requirements.txt, and any program can use inline script metadata (PEP 723).
"""

import csv
import os
import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass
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
from node.base.sandbox.bundle import files_in

REQUIREMENTS_MAX: Final = 100
REQUIREMENT_CHARACTERS_MAX: Final = 200
CONSTRAINTS: Final = Path(__file__).with_name("constraints.txt")
"""Lepton's own requirements, in pip's format."""
TIED_TO_TORCH: Final = ("torchvision", "torchaudio")
ACTIVE_VARIABLE: Final = "LEPTON_ACTIVE_ENVIRONMENT"
"""Names the virtual environment in a process that Lepton has started there."""


class RequirementError(ExplainedError):
    """A program's requirements are invalid or not installed."""


@dataclass(frozen=True, slots=True)
class Packages:
    """What is installed where a program runs."""

    place: str = "Lepton's environment"
    pip: str = "pip"
    distributions: Mapping[str, metadata.Distribution] | None = None
    """By canonical name. None stands for those of this process."""

    def version(self, name: str) -> str | None:
        """The version of a distribution, or None if it is not installed."""
        if self.distributions is None:
            return installed_version(name)
        distribution = self.distributions.get(canonicalize_name(name))
        return None if distribution is None else distribution.version

    def providers(self) -> Mapping[str, list[str]]:
        """The distributions that provide each top-level module."""
        if self.distributions is None:
            return metadata.packages_distributions()
        providers: dict[str, list[str]] = {}
        for distribution in self.distributions.values():
            for module in {name.removesuffix(".py") for name in top_level_names(distribution)}:
                providers.setdefault(module, []).append(distribution.name)
        return providers


_LEPTONS: Final = Packages()
OWN_PACKAGES: Final = (
    Packages(f"the environment {os.environ[ACTIVE_VARIABLE]}", f"{sys.executable} -m pip")
    if ACTIVE_VARIABLE in os.environ
    else _LEPTONS
)
"""Those of this process."""


def own_requirements() -> list[Requirement]:
    """Lepton's dependencies."""
    return [Requirement(line) for line in CONSTRAINTS.read_text().splitlines() if not line.startswith("#")]


def requirements_of(source: str) -> list[Requirement]:
    """The declared requirements that apply to this platform. Raises `RequirementError`, `BundleError`."""
    files = files_in(source)
    lines = [line.partition("#")[0].strip() for line in files.get("requirements.txt", "").splitlines()]
    declared = [*filter(None, lines), *inline_dependencies(next(iter(files.values())))]
    if len(declared) > REQUIREMENTS_MAX:
        raise RequirementError(f"The program declares more than {REQUIREMENTS_MAX} requirements.")
    return [requirement for line in declared if (requirement := parse_requirement(line)) is not None]


def require_installed(source: str, packages: Packages = OWN_PACKAGES) -> None:
    """Raise `RequirementError`, with the command that installs what is missing. Raises `BundleError`."""
    problems = {}
    for requirement in requirements_of(source):
        wanted, version = f"{requirement.name}{requirement.specifier}", packages.version(requirement.name)
        if version is None:
            problems[str(requirement)] = f"{wanted} (not installed)"
        elif not requirement.specifier.contains(version, prereleases=True):
            if packages is _LEPTONS and (own := _conflicting_constraint(requirement)) is not None:
                raise RequirementError(
                    f"The program requires {wanted}, but Lepton needs {own} ({version} is installed). The program's "
                    "author must relax that requirement. For a Flower app, drafting the job again does so."
                )
            problems[str(requirement)] = f"{wanted} ({version} is installed)"
    if not problems:
        return
    advice = f"install them in {packages.place}: {packages.pip} install {shlex.join(problems)}"
    if packages is _LEPTONS:
        advice = (
            f"use an --environment that has them, or install them in {packages.place}: {install_command(*problems)}"
        )
    raise RequirementError(
        f"The program requires {', '.join(problems.values())}. If you trust these packages, {advice}"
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


def top_level_names(distribution: metadata.Distribution) -> set[str]:
    """The names that a distribution has in site-packages, including its metadata."""
    rows = csv.reader((distribution.read_text("RECORD") or "").splitlines())
    names = {row[0].partition("/")[0] for row in rows if row}
    # System packages have no RECORD.
    names = names or set((distribution.read_text("top_level.txt") or "").split())
    return names - {"", "..", "__pycache__"}


def _conflicting_constraint(requirement: Requirement) -> Requirement | None:
    """Lepton's own requirement for the same package, if no version meets both."""
    for own in own_requirements():
        if canonicalize_name(own.name) == canonicalize_name(requirement.name):
            return None if _is_satisfiable(own.specifier & requirement.specifier) else own
    return None


def _is_satisfiable(specifiers: SpecifierSet) -> bool:
    """A range that is not empty contains one of its bounds, or the version just after one."""
    bounds = [Version(one.version.removesuffix(".*")) for one in specifiers if one.operator != "==="]
    after = [f"{'.'.join(map(str, (*bound.release, 0, 0)))}.1" for bound in bounds]
    return any(specifiers.contains(version, prereleases=True) for version in (*map(str, bounds), *after))


def parse_requirement(line: str) -> Requirement | None:
    """None if the requirement's marker excludes this platform. Raises `RequirementError`."""
    try:
        if len(line) <= REQUIREMENT_CHARACTERS_MAX and line.isprintable() and not (parsed := Requirement(line)).url:
            return parsed if parsed.marker is None or parsed.marker.evaluate() else None
    except ValueError, KeyError:
        pass
    raise RequirementError(
        f"The program declares the invalid requirement {line[:REQUIREMENT_CHARACTERS_MAX]!r}. Write a package name "
        "and optional versions, such as monai>=1.4, without URLs or pip options."
    )


def inline_dependencies(module: str) -> list[str]:
    """Those in a module's `# /// script` block. Raises `RequirementError`."""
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
