"""Keeps a site from reading other sites' data, which a member does not have. It catches mistakes, and is no sandbox."""

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from node.learning.script.environment import ScriptError

_EVENTS: Final = frozenset(("open", "os.listdir", "os.scandir"))


@dataclass(frozen=True, slots=True)
class Separation:
    """What one site may open. Paths are absolute, and end in a separator."""

    own: tuple[str, ...]
    foreign: Mapping[str, str]
    """Says whose data each path is."""

    def enforce(self) -> None:
        """From now on, raise `ScriptError` where this process or its forks open foreign data from Python."""
        sys.addaudithook(self._audit)

    def _audit(self, event: str, arguments: Any) -> None:
        if event not in _EVENTS or not isinstance(arguments[0], str | bytes | os.PathLike):
            return
        path = os.fsdecode(arguments[0])
        if as_prefix(os.path.abspath(path)).startswith(self.own):
            return
        real = as_prefix(os.path.realpath(path))
        for prefix, owner in self.foreign.items():
            if real.startswith(prefix) and not real.startswith(self.own):
                raise ScriptError(
                    f"It opened {path}, which is {owner}. In a job, a member has only its own data. Build the path "
                    "from the site's (in a script, lepton.data_path()), or pass it as an argument after `--`, which is "
                    "adjusted for each site, unlike a path in a config. Give a file that all sites need with --file."
                )


def as_prefix(path: str | os.PathLike[str]) -> str:
    """With a final separator, so that site-1 is no prefix of site-10."""
    return os.path.join(path, "")
