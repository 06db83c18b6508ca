"""What a sequence of entries adds up to: the permits in force, the stops, the used slots and the totals."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import Final, assert_never

from node.base.types import OrgId, PublicKey
from node.core.permits.entries import Charge, Entry, Kind, Name, Permit, Recipient, Release, Stop
from node.core.permits.lineage import Copy, Derivation, Exclusion, Lineage, Replacement
from node.core.permits.slots import SlotKey, TotalSlot

FINISHED: Final = 0
"""The expiry of a permit whose stop keeps its results. No clock can be set back before it."""


class Journal:
    """Only `apply` changes it. Methods return copies, so other threads may read meanwhile."""

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.length = 0
        self.lineage = Lineage()
        self._permits: dict[Name, Permit] = {}
        self._places: dict[Name, int] = {}
        """The order in which names were first permitted."""
        self._names: dict[Kind, list[Name]] = {kind: [] for kind in Kind}
        self._unfinished: set[Name] = set()
        self._stops: dict[Name, Stop] = {}
        self._positions: list[tuple[int, Permit | Stop]] = []
        self._history: dict[Name, list[Permit | Stop]] = {}
        self._releases: dict[SlotKey, Release] = {}
        self._released_under: dict[SlotKey, Permit] = {}
        self._used: dict[Name, dict[SlotKey, Release]] = {}
        self._totals = Counter[str]()
        self.restrictions = 0
        """The number of exclusions and budgets that were recorded."""
        for entry in entries:
            self.apply(entry)

    def apply(self, entry: Entry) -> None:
        """Add the next entry."""
        match entry:
            case Permit():
                self._apply_permit(entry)
                self._positions.append((self.length, entry))
                self._history.setdefault(entry.name, []).append(entry)
            case Stop():
                self._apply_stop(entry)
                self._positions.append((self.length, entry))
                self._history.setdefault(entry.name, []).append(entry)
            case Release():
                self._releases[entry.slot] = entry
                if entry.permit in self._permits:
                    self._released_under[entry.slot] = self._permits[entry.permit]
                self._used.setdefault(entry.permit, {})[entry.slot] = entry
                for charge in entry.charges:
                    self._totals[charge.account] += charge.amount
            case Derivation() | Exclusion() | Replacement() | Copy():
                self.lineage.apply(entry)
            case _:
                assert_never(entry)
        if isinstance(entry, Exclusion) or (isinstance(entry, Permit) and entry.name.kind is Kind.BUDGET):
            self.restrictions += 1
        self.length += 1

    def permit(self, name: Name) -> Permit | None:
        """The permit, unless it was stopped. It may have expired."""
        return None if name in self._stops else self._permits.get(name)

    def last(self, name: Name) -> Permit | None:
        """The permit, even if it was stopped."""
        return self._permits.get(name)

    def stop(self, name: Name) -> Stop | None:
        """The stop that has ended the name, unless a later permit allows it again."""
        return self._stops.get(name)

    def stops(self) -> list[Stop]:
        """Those of all names, including names that never had a permit."""
        return list(self._stops.values())

    def stops_since(self, length: int) -> list[Stop]:
        """All stops that were added since the journal had this length, whatever has followed them."""
        return [entry for entry in self._since(length) if isinstance(entry, Stop)]

    def names_since(self, length: int) -> list[Name]:
        """The names of all permits and stops that were added since the journal had this length."""
        return [entry.name for entry in self._since(length)]

    def permits(self, *kinds: Kind, stopped: bool = False) -> list[Permit]:
        """The permits of these kinds, or of all, in the order in which their names were first permitted."""
        names = [name for kind in set(kinds or Kind) for name in list(self._names[kind])]
        return self._in_order(name for name in names if stopped or name not in self._stops)

    def unfinished(self) -> list[Permit]:
        """The `permits` that no stop has ended or let expire. The cost doesn't grow with the finished ones."""
        return self._in_order(self._unfinished.copy())

    def history(self, name: Name) -> list[Permit | Stop]:
        """All permits and stops of a name, oldest first."""
        return list(self._history.get(name, ()))

    def release(self, slot: SlotKey) -> Release | None:
        """What has used the slot."""
        return self._releases.get(slot)

    def permit_of(self, slot: SlotKey) -> Permit | None:
        """The permit as it was when the slot was used."""
        return self._released_under.get(slot)

    def releases(self, name: Name) -> list[Release]:
        """The releases under a permit, oldest first."""
        return list(self._used.get(name, {}).values())

    def has_releases(self, name: Name) -> bool:
        """Whether anything was released under a permit."""
        return name in self._used

    def total(self, account: str) -> int:
        """The sum of an account's charges."""
        return self._totals[account]

    def raised_to(self, name: Name, account: str, total: int) -> list[Release]:
        """The entries that bring an account up to a total that another record shows. Totals never fall."""
        missing = total - self.total(account)
        if missing <= 0:
            return []
        return [Release(name, TotalSlot(account, total).key, charges=(Charge(account, missing),))]

    def budget(self, data: str) -> Permit | None:
        """The data set's privacy budget, if it has one."""
        budget = self.permit(Name.of(Kind.BUDGET, data))
        return None if budget is None or budget.limit is None else budget

    def pinned_key(self, org: OrgId) -> PublicKey | None:
        """The organisation key that this member accepts for another."""
        pin = self.permit(Name.of(Kind.MEMBER, org))
        return None if pin is None else pin.recipients[0].key

    def recipients(self, orgs: Iterable[OrgId]) -> tuple[Recipient, ...]:
        """These members with their pinned keys, for a new permit."""
        return tuple(Recipient(org, self.pinned_key(org)) for org in sorted(set(orgs)))

    def _since(self, length: int) -> list[Permit | Stop]:
        first = bisect_left(self._positions, length, key=lambda entry: entry[0])
        return [entry for _, entry in self._positions[first:]]

    def _in_order(self, names: Iterable[Name]) -> list[Permit]:
        return [self._permits[name] for name in sorted(names, key=self._places.__getitem__)]

    def _apply_permit(self, permit: Permit) -> None:
        name = permit.name
        self._permits[name] = permit
        self._stops.pop(name, None)
        if name not in self._places:
            self._places[name] = len(self._places)
            self._names[name.kind].append(name)
        self._unfinished.add(name)

    def _apply_stop(self, stop: Stop) -> None:
        permit = self._permits.get(stop.name)
        # Ending a budget must not lift it, so that lowers it to nothing.
        if stop.limit is not None or stop.name.kind is Kind.BUDGET:
            if permit is not None:
                self._permits[stop.name] = _lowered(permit, stop.limit or 0)
            return
        self._unfinished.discard(stop.name)
        if not stop.keeps_results:
            self._stops[stop.name] = stop
        elif permit is not None:
            self._permits[stop.name] = replace(permit, expires_ms=FINISHED)


def data_account(data: str) -> str:
    """The account of a data set's privacy spending."""
    return f"privacy of {data}"


def privacy_account(permit: Permit) -> str:
    """The account of the privacy spending of a job, or of all versions of a study."""
    return f"privacy of {permit.family or permit.name.subject}"


def quota_account(permit: Permit) -> str:
    """The account that counts the queries of one version of a study, and of those that share its quota."""
    return f"queries of {permit.quota_of or permit.name.subject}"


def _lowered(permit: Permit, limit: int) -> Permit:
    if permit.limit is not None and permit.limit <= limit:
        return permit
    return replace(permit, limit=limit)
