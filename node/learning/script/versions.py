"""The versions of the training frameworks whose internals the callbacks work with."""

from typing import Final

from packaging.specifiers import SpecifierSet

from node.base.sandbox.requirements import install_command
from node.learning.script.environment import ScriptError

SUPPORTED: Final = {"lightning": ">=2.2,<3", "pytorch-lightning": ">=2.2,<3", "transformers": ">=4.52,<6"}
"""By distribution. Earlier versions lack the callbacks' hooks, miscount accumulated steps or cannot resume."""


def require_supported(callback: str, distribution: str, version: str) -> None:
    """Raise `ScriptError` unless the callback works with this version of its framework."""
    wanted = distribution + SUPPORTED[distribution]
    if not SpecifierSet(SUPPORTED[distribution]).contains(version, prereleases=True):
        raise ScriptError(
            f"{callback} needs {wanted}, but {version} is installed. Install a supported version in Lepton's "
            f"environment: {install_command(wanted)}"
        )
