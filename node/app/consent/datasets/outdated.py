"""Finds the derived data sets and fetched copies that are out of date, and says how to update them.

See docs/lineage.md. It reads the journal, the ledger and the vault's records, but no rows, so it needs no key.
Functions raise `OSError`.
"""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from node.app.consent.datasets.fetch_versions import latest_covered
from node.app.consent.datasets.fetched import grants_for_data
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.linked_data import last_linkage
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.vaults import latest_record, records_of
from node.app.text.timestamps import now_ms
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import Refusal
from node.core.permits.lineage import Derivation, Lineage, Step
from node.edge.vault.downloads import stopped_downloads
from node.edge.vault.records import received_owners
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view

OUTDATED_CODES: Final = ("copy-outdated", "join-outdated", "partner-match-outdated", "relink-needed")


@dataclass(frozen=True, slots=True)
class Derivations:
    """A member's joins, matches, deduplications and fetched copies, as `owner/name`."""

    folder: Folder
    org: OrgId
    lineage: Lineage
    stale_copies: frozenset[str] = frozenset()
    """See the function of that name. Without them, the answers depend only on the vault."""

    def step(self, data: str) -> Derivation | None:
        """What made the latest version. None unless the data set is derived, and in the vault."""
        latest = latest_record(self.folder, self.org, data)
        return None if latest is None else self.lineage.derivation(data, latest.root)

    def is_linked(self, data: str) -> bool:
        """Whether a linkage made the latest version."""
        step = self.step(data)
        return step is not None and step.step is Step.LINKAGE

    def outdated(self) -> list[str]:
        """Those that are out of date, each after its sources."""
        known: dict[str, bool] = {}
        candidates = (*self.stale_copies, *self.lineage.derived())
        return self.in_order(data for data in candidates if self._is_outdated(data, known))

    def in_order(self, data_sets: Iterable[str]) -> list[str]:
        """Sources first: a data set has more ancestors than any of its sources."""
        return sorted(data_sets, key=lambda data: (len({each.data for each in self.lineage.origins(data)}), data))

    def is_outdated(self, data: str) -> bool:
        """Whether its sources or grants have changed, an opt-out has stopped it, or its owner has a newer version."""
        return self._is_outdated(data, {})

    def is_behind(self, data: str, root: Digest) -> bool:
        """Like `is_outdated`, for any version."""
        return data in self.stale_copies or self._is_behind(data, root, {})

    def other_proposer(self, data: str) -> OrgId | None:
        """The member that must repeat the linkage which stored a data set, unless that is this one."""
        linkage = last_linkage(self.folder, self.org, data.partition("/")[2])
        if linkage is None:
            return None
        terms, _ = linkage
        return None if terms.proposer == self.org else terms.proposer

    def needs_others(self, data: str) -> bool:
        """Whether updating the data set takes a linkage or a fetch."""
        involved = {data, *(origin.data for origin in self.lineage.origins(data))}
        if involved & self.stale_copies:
            return True
        return any(self.is_linked(each) and self.is_outdated(each) for each in involved)

    def notices(self, outdated: Sequence[str]) -> list[str]:
        """What a command says about those that it leaves out of date, with one message for each remedy."""
        by_remedy: dict[str, list[str]] = {}
        for data in outdated:
            by_remedy.setdefault(self._remedy(data), []).append(data.removeprefix(f"{self.org}/"))
        return [
            Message.finding(
                "rebuild-needed", "now out of date: {names}. {remedy}", names=", ".join(names), remedy=remedy
            )
            for remedy, names in by_remedy.items()
        ]

    def _remedy(self, data: str) -> str:
        if proposer := self.other_proposer(data):
            return Message.note("update-by-partner", "Ask {org} to repeat the linkage", org=proposer)
        if self.needs_others(data):
            return Message.note(
                "update-by-relink", "To repeat linkages and fetches, run: {lepton data rebuild} --relink"
            )
        return Message.note("update-by-rebuild", "To update, run: {lepton data rebuild}")

    def findings(self, data: str) -> list[str]:
        """What stops a new use of the data set: its `warning`, if it is out of date."""
        return [self.warning(data)] if self.is_outdated(data) else []

    def warning(self, data: str) -> str:
        """For a data set that is out of date. It names no source, because analysts may see it."""
        name = data.partition("/")[2]
        if data in self.stale_copies:
            return Message.finding(
                "copy-outdated",
                "your copy of {data} is out of date, because its owner has a newer version. To update it, run: "
                "{lepton data fetch} {data}",
                data=data,
            )
        if proposer := self.other_proposer(data):
            return Message.finding(
                "partner-match-outdated",
                "{name} is out of date until {org} repeats the linkage, because its source has changed",
                name=name,
                org=proposer,
            )
        if self.needs_others(data):
            return Message.finding(
                "relink-needed",
                "{name} is out of date, because a source has changed. To repeat its linkages and fetches, run: "
                "{lepton data rebuild} --relink",
                name=name,
            )
        return Message.finding(
            "join-outdated",
            "the join {name} is out of date, because a source has changed. To update it, run: "
            "{lepton data rebuild} {name}",
            name=name,
        )

    def _is_outdated(self, data: str, known: dict[str, bool]) -> bool:
        """`known` has the answers so far, because many joins can lead to one source."""
        if data not in known:
            known[data] = data in self.stale_copies
            if self.lineage.origins(data) and (latest := latest_record(self.folder, self.org, data)):
                known[data] = self._is_behind(data, latest.root, known)
        return known[data]

    def _is_behind(self, data: str, root: Digest, known: dict[str, bool]) -> bool:
        if (step := self.lineage.derivation(data, root)) is None:
            return False
        is_changed = self.lineage.retired_by(root) is not None
        grants: set[Digest | None] = set()
        for source in step.sources:
            if (latest := latest_record(self.folder, self.org, source.data)) is None:
                # Nobody could rebuild it.
                return False
            # An opt-out that replaced the source's version has reached its descendants too.
            is_changed |= self.lineage.original(latest.root) != self.lineage.original(source.root)
            is_changed |= self._is_outdated(source.data, known)
            grants |= self._grants(source.data, latest.root)
            if latest.received is not None:
                grants.add(latest.received.basis)
        return is_changed or grants != self._grants(data, root)

    def _grants(self, data: str, root: Digest) -> set[Digest | None]:
        return {each.grant for each in self.lineage.fetched_at(data, root)}


def derivations_of(folder: Folder, org: OrgId, *, asks_again: bool = False) -> Derivations:
    """By the ledger's file. A member without fetched copies gets its answers even if that is damaged."""
    if not received_owners(folder.vault):
        return Derivations(folder, org, lineage_of(folder))
    with stored_ledger(folder) as state:
        return Derivations(folder, org, lineage_of(folder), stale_copies(folder, org, state, asks_again=asks_again))


def stale_copies(folder: Folder, org: OrgId, state: StateReader, *, asks_again: bool = False) -> frozenset[str]:
    """The fetched data sets of which a grant in force covers a newer version than the vault has.

    A version that its owner has refused counts only for a caller that `asks_again`, since the grant may be extended.
    """
    stale = set()
    refused = set() if asks_again else _refused_versions(folder, state)
    for owner in received_owners(folder.vault):
        records = records_of(folder, org, owner)
        for name in records.names():
            data = f"{owner}/{name}"
            if _has_newer_version(state, org, data, max(records.numbers(name), default=0), refused):
                stale.add(data)
    return frozenset(stale)


def _refused_versions(folder: Folder, state: StateReader) -> set[tuple[str, int]]:
    """The versions that their owners have refused as outside a grant, unless they have issued the key since.

    The ledger doesn't show a grant's columns, so a recipient learns of that limit only from a fetch.
    """
    entries = view(state, access.NAME)
    refused = set()
    for download in stopped_downloads(folder.vault):
        has_key = access.store.sealed(entries, download.basis, download.version) is not None
        if Refusal.OTHER_VERSION.value in download.stopped and not has_key:
            refused.add((download.data, download.version))
    return refused


def _has_newer_version(
    state: StateReader, org: OrgId, data: str, number: int, refused: Container[tuple[str, int]]
) -> bool:
    newest = sharing.data_set(view(state, sharing.NAME), data)
    if newest is None or newest.number <= number:
        return False
    time_ms = now_ms(state)
    for grant in grants_for_data(state, org, data):
        is_valid = access.grant_refusal(state, grant.id, time_ms=time_ms) is None
        if not is_valid or not access.terms_of(state, grant).releases_rows:
            continue
        latest = latest_covered(state, grant, newest.number, time_ms)
        if latest > number and (data, latest) not in refused:
            return True
    return False
