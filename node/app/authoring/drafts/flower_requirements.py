"""Turns a Flower app's dependencies into requirements that the members of a job can meet."""

import sys
from collections.abc import Mapping
from importlib.util import find_spec
from typing import Any, Final

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from node.base.sandbox.requirements import TIED_TO_TORCH, install_command, installed_version
from node.learning.flower.app import REQUIREMENT, FlowerError
from node.learning.flower.sources import imported_packages

_DOWNLOADER: Final = "flwr_datasets"
"""Most apps declare it, and stop importing it when they switch to local data."""


def requirements_for(dependencies: Any, sources: Mapping[str, str], client_app: str) -> tuple[list[str], list[str]]:
    """The lines of requirements.txt, and a sentence for each change. Raises `FlowerError`."""
    if not isinstance(dependencies, list):
        raise FlowerError("`dependencies` in the app's pyproject.toml must be a list of strings.")
    declared = [(line, _parse(line)) for line in dependencies]
    imports = imported_packages(sources, client_app.partition(":")[0])
    elsewhere = {_DOWNLOADER, *imported_packages(sources)} - imports
    # A package's name can differ from its module's, as with scikit-learn, so any missing one may provide these.
    unexplained = {name for name in imports - sys.stdlib_module_names if find_spec(name) is None}
    unexplained -= {_module_of(requirement) for _, requirement in declared}
    lines, changes, dropped = [REQUIREMENT], [], []
    for line, requirement in declared:
        module, version = _module_of(requirement), installed_version(requirement.name)
        if module == "flwr":
            continue
        if requirement.marker is not None and not requirement.marker.evaluate():
            lines.append(line)
        elif module in elsewhere or (version is None and module not in imports and not unexplained):
            dropped.append(requirement.name)
        elif reason := _relax(requirement, version):
            lines.append(str(requirement))
            changes.append(f"Relaxed the requirement {line} to {requirement}, because {reason}.")
        else:
            lines.append(line)
    if dropped:
        changes.append(f"Members need not install {', '.join(dropped)}, which the ClientApp does not import.")
    return lines, changes


def advice_for_missing(module: str, dependencies: Any) -> str:
    """The fix for a ServerApp that cannot import `module`. The command omits pins, which may not suit Lepton."""
    if module == _DOWNLOADER:
        return 'Remove that import, and read local data from context.node_config["data-path"]: members cannot download.'
    declared = [one for one in map(_parse, dependencies) if one.marker is None or one.marker.evaluate()]
    missing = [one for one in declared if installed_version(one.name) is None and _module_of(one) != _DOWNLOADER]
    candidates = [one for one in missing if _module_of(one) == module] or missing
    if not candidates:
        return f"Add the package that provides it to pyproject.toml, and install it: {install_command('PACKAGE')}"
    if urls := [one.url for one in candidates if one.url]:
        return f"Every member must install the app's dependencies, including the one from {urls[0]}."
    return f"Install the app's dependencies: {install_command(*(one.name for one in candidates))}"


def _parse(line: Any) -> Requirement:
    try:
        return Requirement(str(line))
    except InvalidRequirement as error:
        raise FlowerError(f"The dependency {line!r} in the app's pyproject.toml is invalid: {error}") from error


def _module_of(requirement: Requirement) -> str:
    return canonicalize_name(requirement.name).replace("-", "_")


def _relax(requirement: Requirement, version: str | None) -> str:
    """Remove what cannot be met from the requirement, and return the reason. A newer version can still be installed."""
    if requirement.url:
        requirement.url = None
        return "requirements cannot have URLs"
    minimums = [
        f">={one.version.removesuffix('.*').partition('+')[0]}" if one.operator in ("==", "~=") else str(one)
        for one in requirement.specifier
        if one.operator in ("==", "~=", ">=", ">", "!=")
    ]
    relaxed = SpecifierSet(",".join(minimums))
    if version is None:
        is_unmet = requirement.name in TIED_TO_TORCH and relaxed != requirement.specifier
        reason = "its version must match Lepton's torch"
    else:
        is_unmet = relaxed.contains(version, True) and not requirement.specifier.contains(version, True)
        reason = f"{version} is installed"
    if not is_unmet:
        return ""
    requirement.specifier = relaxed
    return reason
