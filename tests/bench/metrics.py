"""The results of a part of the benchmark, and their JSON form."""

import _hashlib
import ctypes
import json
import math
import os
import platform
import re
import statistics
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from node.base.machine import usable_cores
from tests.tools import ROOT

BYTES_PER_MB = 1 << 20
_OPENSSL_CPU_INFO = 9
_SHA_BITS = {r"OPENSSL_ia32cap=0x\w+:(0x\w+)": 29, r"OPENSSL_armcap=(0x\w+)": 4}
"""Where OpenSSL reports the instructions for SHA-256, on x86 and on ARM."""


@dataclass(frozen=True, slots=True)
class Metric:
    """One number to compare between versions, and the raw numbers that it was made from."""

    name: str
    value: float
    raw: Mapping[str, float] = field(default_factory=dict)
    """By name; the names end in their unit."""


def percentile(values: Sequence[float], percent: float) -> float:
    """The smallest value with at least `percent` of all values at or below it. Raises `ValueError` for none."""
    if not values:
        raise ValueError("nothing was measured")
    rank = max(1, math.ceil(len(values) * percent / 100))
    return sorted(values)[rank - 1]


def ratio(name: str, over: float, under: float, raw: Mapping[str, float]) -> Metric:
    """`over` / `under`. Raises `ValueError` where that is no number: it was measured wrongly."""
    if not (math.isfinite(over) and math.isfinite(under) and over > 0 and under > 0):
        raise ValueError(f"{name} would be {over} over {under}")
    return Metric(name, over / under, raw)


def median_of(runs: Sequence[Metric]) -> Metric:
    """The median of a metric's runs, and that of each raw number."""
    names = dict.fromkeys(name for run in runs for name in run.raw)
    raw = {name: statistics.median(run.raw[name] for run in runs if name in run.raw) for name in names}
    return Metric(runs[0].name, statistics.median(run.value for run in runs), raw)


def reset_peak(process: psutil.Process) -> int:
    """Forget a process's peak memory, and return its resident bytes."""
    Path(f"/proc/{process.pid}/clear_refs").write_text("5")
    return peak_bytes(process)


def peak_bytes(process: psutil.Process) -> int:
    """A process's highest resident memory."""
    return int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


def machine() -> dict[str, Any]:
    """What the metrics were taken on."""
    return {
        "cpu": _cpu_name(),
        "sha_extensions": uses_sha_extensions(),
        "openssl_ia32cap": os.environ.get("OPENSSL_ia32cap"),  # noqa: SIM112 OpenSSL's spelling
        "cores": usable_cores(),
        "memory": round(psutil.virtual_memory().total / BYTES_PER_MB),
        "python": platform.python_version(),
        "platform": platform.platform(),
        "load_1min": round(os.getloadavg()[0], 2),
    }


def uses_sha_extensions() -> bool | None:
    """Whether `hashlib` uses the CPU's SHA instructions, which `OPENSSL_ia32cap` can disable. None if unknown."""
    try:
        version = ctypes.CDLL(_hashlib.__file__).OpenSSL_version
    except AttributeError, OSError:
        # OpenSSL is linked statically.
        return None
    version.restype = ctypes.c_char_p
    for pattern, bit in _SHA_BITS.items():
        if capabilities := re.search(pattern, version(_OPENSSL_CPU_INFO).decode()):
            return bool(int(capabilities[1], 16) >> bit & 1)
    return None


def describe_machine(machine: Mapping[str, Any]) -> str:
    """One line about the CPU."""
    sha = {True: "in use", False: "not in use", None: "unknown"}[machine["sha_extensions"]]
    return f"{machine['cpu']}, {machine['cores']} cores, SHA extensions {sha}"


def save_json(path: Path, content: Mapping[str, Any]) -> None:
    """Replace the file in one step, so that an interruption leaves its previous version. Raises `OSError`."""
    text = json.dumps(content, indent=2) + "\n"
    if path.is_symlink() or (path.exists() and not path.is_file()):
        # Such as /dev/stdout, which must not be replaced.
        path.write_text(text)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f"{path.name}.partial")
    partial.write_text(text)
    partial.replace(path)


def results_file(name: str) -> Path:
    """Where a run saves its results by default."""
    return ROOT / "build" / "bench" / f"{name}-{time.strftime('%Y%m%d-%H%M%S')}.json"


def as_json(found: Sequence[Metric], machine: Mapping[str, Any]) -> dict[str, Any]:
    """What `--json` writes."""
    return {
        "machine": dict(machine),
        "figures": {metric.name: metric.value for metric in found},
        "raw": {metric.name: dict(metric.raw) for metric in found},
    }


def _cpu_name() -> str:
    facts = Path("/proc/cpuinfo")
    lines = facts.read_text().splitlines() if facts.exists() else []
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), platform.machine())
