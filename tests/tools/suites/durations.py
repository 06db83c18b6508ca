"""The record of each test file's CPU time, and the budgets that it must fit.

The record has a section for each tier, and one for each setup that repeats other tests. Its seconds are those of the
slow machine for which the budgets are set, whichever machine measured them. The longest files start first.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tests.tools import ROOT
from tests.tools.suites.table import SETUPS, default_tier
from tests.tools.suites.tiers import CI, QUICK, TIERS, tiers_of_file, up_to

RECORD = ROOT / "tests" / "durations.json"
CORES = 2

Record = dict[str, dict[str, float]]
"""CPU seconds, by section and file."""


@dataclass(frozen=True, slots=True)
class Budget:
    """How long a tier may take on two slow cores, including the earlier tiers."""

    total_minutes: float
    overhead_minutes: float
    """What the record doesn't show: collection and idle cores, and in CI also `scripts/check` and the setups."""


BUDGETS = {QUICK: Budget(total_minutes=5, overhead_minutes=2.2), CI: Budget(total_minutes=60, overhead_minutes=12)}


def read() -> Record:
    """The record, without the entries of files that are gone or have left the section's tier."""
    record = json.loads(RECORD.read_text())
    return {
        section: {file: cpu_s for file, cpu_s in entries.items() if _is_current(section, file)}
        for section, entries in record.items()
    }


def update(sections: Iterable[str], measured: Mapping[tuple[str, str], float]) -> None:
    """Replace what these sections say about the measured files. The keys are pairs of section and file."""
    record = defaultdict(dict, read())
    for section in sections:
        for _, file in measured:
            record[section].pop(file, None)
    for (section, file), cpu_s in measured.items():
        record[section][file] = round(cpu_s, 1)
    RECORD.write_text(json.dumps(record, indent=1, sort_keys=True) + "\n")


def seconds_by_file(sections: Iterable[str]) -> dict[str, float]:
    """Each file's total in these sections."""
    record = json.loads(RECORD.read_text())
    totals: dict[str, float] = defaultdict(float)
    for section in sections:
        for file, cpu_s in record.get(section, {}).items():
            totals[file] += cpu_s
    return dict(totals)


def expected_minutes(tier: str, record: Record) -> float:
    """How long a run of a tier takes on two slow cores, according to the record."""
    tiers = up_to(tier)
    repeats = [setup.name for setup in SETUPS.values() if setup.repeats and setup.tier in tiers]
    cpu_s = sum(sum(record.get(section, {}).values()) for section in (*tiers, *repeats))
    return BUDGETS[tier].overhead_minutes + cpu_s / CORES / 60


def file_of(test_id: str) -> str:
    """The path in a pytest node id."""
    return test_id.partition("::")[0]


def _is_current(section: str, file: str) -> bool:
    if not (ROOT / file).exists():
        return False
    return section not in TIERS or section in tiers_of_file(ROOT / file, default_tier(file))
