"""Runs the registry's verifiers over a member's stores, and keeps track of the damaged parts."""

import math
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.registry import Store
from node.app.admin.integrity.stores import Damage, Part, Stores, find_damage
from node.base.messages import Message

DAMAGED_PER_AREA_MAX = 20
"""A lost disk would otherwise give one finding for each chunk."""
_CHECK_DISK = "check the permissions, and the disk's health"


@dataclass(frozen=True, slots=True)
class _Failed:
    area: str
    part: Part
    damage: Damage


class Scan:
    """The damage that is known so far. Methods block, and only one may run at a time."""

    def __init__(self) -> None:
        self._failed: dict[Path, _Failed] = {}

    def findings(self) -> tuple[Finding, ...]:
        """One for each damaged file."""
        failures = self._failed.values()
        return tuple(Finding(one.area, Severity.PROBLEM, one.damage.says, one.damage.advice) for one in failures)

    def advance(self, parts: Iterator[tuple[str, Part]], budget_s: float = math.inf) -> bool:
        """Verify parts, each given with its area, until the time is up. Returns whether it has reached their end."""
        deadline_s = time.monotonic() + budget_s
        for area, part in parts:
            for damage in _damage_of(part):
                if Counter(one.area for one in self._failed.values())[area] < DAMAGED_PER_AREA_MAX:
                    self._failed.setdefault(damage.path, _Failed(area, part, damage))
            if time.monotonic() >= deadline_s:
                return False
        return True

    def recheck(self) -> None:
        """Forget the damage that is gone."""
        parts = [(one.area, one.part) for one in self._failed.values()]
        self._failed = {}
        self.advance(iter(parts))


def parts_of(checks: Iterable[Store], stores: Stores) -> Iterator[tuple[str, Part]]:
    """The parts of these stores, with their areas. Iterating blocks."""
    for check in checks:
        try:
            for part in check.parts(stores):
                yield check.watches, part
        except OSError:
            yield check.watches, partial(_verify_listing, check, stores)


def _damage_of(part: Part) -> list[Damage]:
    """A read error must neither end the pass nor stop the daemon."""
    try:
        return find_damage([part])
    except OSError as error:
        return [
            Damage(
                Path(error.filename or ""), Message.of("cannot verify a stored file: {error}", error=error), _CHECK_DISK
            )
        ]


def _verify_listing(check: Store, stores: Stores) -> Iterator[Damage]:
    try:
        for _ in check.parts(stores):
            pass
    except OSError as error:
        path = Path(error.filename or stores.folder.root)
        yield Damage(path, Message.of("cannot list the stored files: {error}", error=error), _CHECK_DISK)
