"""What the client asks the host to simulate."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from node.api.simulation.result import Simulation
from node.base.errors import ExplainedError

REQUEST_FILE: Final = "request.pickle"
RESULT_FILE: Final = "result.pickle"
"""Holds a `Simulation` or an error. Both files are in the simulation's private temporary folder."""


class SimulationError(ExplainedError):
    """A simulation cannot start, or one of its sites failed."""

    result: Simulation | None = None
    """The result, if a script failed only after the last round. `out` has then been written."""


@dataclass(frozen=True, slots=True)
class Request:
    """The arguments of `simulate`, which documents them."""

    job: Path
    data: tuple[tuple[str, Path], ...]
    """Each site's name, which may be empty, and its data."""
    arguments: tuple[str, ...]
    settings: Mapping[str, Any]
    """By dotted name."""
    split_by: str | None
    sites: int | None
    skew: float | None
    label: str | None
    seed: int
    split_keys: tuple[Path, ...]
    read_as: tuple[str, ...]
    files: tuple[Path, ...]
    run_config: tuple[str, ...]
    node_config: tuple[str, ...]
    baselines: bool
    out: Path | None
    outputs: Path | None
    device: str
    threads: int
    accept: frozenset[str]
    is_verbose: bool
