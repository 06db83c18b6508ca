"""The recommended path from a draft to a job: `job new`, `job check`, `job propose`. A draft's header repeats it."""

import shlex
from pathlib import Path


def check_step(file: Path, data: Path | str, environment: str = "") -> str:
    """What follows a draft."""
    return f"Review it, then test it with: {_command(['check', str(file), '--data', str(data)], environment)}"


def propose_step(file: Path, environment: str = "") -> str:
    """What follows a check or a simulation."""
    return f"If you are satisfied, propose it with: {_command(['propose', str(file)], environment)}"


def _command(words: list[str], environment: str) -> str:
    options = ["--environment", environment] if environment else []
    return shlex.join(["lepton", "job", *words, *options])
