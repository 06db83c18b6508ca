"""The versions with which a program was written, and how the installed ones differ.

They are in the program's constraints.txt. Unlike a requirement, a pin that isn't met only gives a warning: a public
script's pins are often years old, and one for torch would keep every member out.
"""

from contextlib import suppress
from typing import Final

from packaging.requirements import Requirement

from node.base.messages import Message
from node.base.sandbox.bundle import files_in
from node.base.sandbox.requirements import Packages, RequirementError, own_requirements, parse_requirement

PINS_FILE: Final = "constraints.txt"
PINS_MAX: Final = 1_000
_SHOWN_MAX: Final = 10
_ESSENTIAL: Final = ("torch", "numpy", "safetensors", "pydantic")
"""What Lepton's code uses in every program's process."""


def pins_of(source: str) -> list[Requirement]:
    """A program's valid pins for this platform. Raises `BundleError`."""
    pins = []
    for line in files_in(source).get(PINS_FILE, "").splitlines()[:PINS_MAX]:
        with suppress(RequirementError):
            if (pin := parse_requirement(line.partition("#")[0].strip())) is not None:
                pins.append(pin)
    return pins


def version_warnings(source: str, packages: Packages) -> list[str]:
    """Warn of installed versions that the program's pins or Lepton rule out. Raises `BundleError`."""
    warnings = []
    if differences := _differences(pins_of(source), packages):
        warnings.append(
            Message.finding(
                "pins-differ",
                "the program pins other versions than {place} has: {differences}. Its results may differ. To use the "
                "pinned ones, install them in a virtual environment, and name that with {--environment}.",
                place=packages.place,
                differences=differences,
            )
        )
    essential = [requirement for requirement in own_requirements() if requirement.name in _ESSENTIAL]
    if differences := _differences(essential, packages):
        warnings.append(
            Message.finding(
                "versions-unsupported",
                "Lepton's code also runs in {place}, and is tested only with {differences}.",
                place=packages.place,
                differences=differences,
            )
        )
    return warnings


def _differences(wanted: list[Requirement], packages: Packages) -> str:
    """A package that isn't installed is no difference: the program's requirements list those that it needs."""
    differences = []
    for requirement in wanted:
        version = packages.version(requirement.name)
        if version is not None and not requirement.specifier.contains(version, prereleases=True):
            differences.append(f"{requirement.name}{requirement.specifier} ({version} is installed)")
    more = len(differences) - _SHOWN_MAX
    return ", ".join(differences[:_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
