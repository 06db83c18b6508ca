"""Finds the joins that are out of date, and says how to rebuild them. See docs/lineage.md.

It reads the journal and the vault's records, but no rows, so it needs no key. Methods raise `OSError`.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.app.folder.settings import Folder
from node.app.folder.vaults import latest_record
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits.lineage import Derivation, Lineage, Step


@dataclass(frozen=True, slots=True)
class Joins:
    """A member's joins, as `owner/name`."""

    folder: Folder
    org: OrgId
    lineage: Lineage

    def step(self, data: str) -> Derivation | None:
        """What made the latest version. None unless the data set is a join in the vault."""
        latest = latest_record(self.folder, self.org, data)
        return None if latest is None else self._step(data, latest.root)

    def outdated(self) -> list[str]:
        """The joins that are out of date, each after its sources."""
        known: dict[str, bool] = {}
        return self.in_order(data for data in self.lineage.derived() if self._is_outdated(data, known))

    def in_order(self, joins: Iterable[str]) -> list[str]:
        """Sources first: a data set has more ancestors than any of its sources."""
        return sorted(joins, key=lambda data: (len({each.data for each in self.lineage.origins(data)}), data))

    def is_outdated(self, data: str) -> bool:
        """Whether the data set is a join whose sources or grants have changed, or that an opt-out has stopped."""
        return self._is_outdated(data, {})

    def is_behind(self, data: str, root: Digest) -> bool:
        """Like `is_outdated`, for any version."""
        return self._is_behind(data, root, {})

    def warning(self, data: str) -> str:
        """For a join that is out of date. It names no source, because analysts may see it."""
        return Message.warning(
            "join-outdated",
            "the join {name} is out of date, because a source has changed. To update it, run: "
            "{lepton data rebuild} {name}",
            name=data.partition("/")[2],
        )

    def _is_outdated(self, data: str, known: dict[str, bool]) -> bool:
        """`known` has the answers so far, because many joins can lead to one source."""
        if data not in known:
            known[data] = False
            if self.lineage.origins(data) and (latest := latest_record(self.folder, self.org, data)):
                known[data] = self._is_behind(data, latest.root, known)
        return known[data]

    def _is_behind(self, data: str, root: Digest, known: dict[str, bool]) -> bool:
        if (step := self._step(data, root)) is None:
            return False
        is_changed = self.lineage.retired_by(root) is not None
        grants: set[Digest | None] = set()
        for source in step.sources:
            if (latest := latest_record(self.folder, self.org, source.data)) is None:
                # Nobody could rebuild it.
                return False
            # An opt-out that replaced the source's version has reached the join too.
            is_changed |= self.lineage.original(latest.root) != self.lineage.original(source.root)
            is_changed |= self._is_outdated(source.data, known)
            grants |= self._grants(source.data, latest.root)
            if latest.received is not None:
                grants.add(latest.received.basis)
        return is_changed or grants != self._grants(data, root)

    def _grants(self, data: str, root: Digest) -> set[Digest | None]:
        return {each.grant for each in self.lineage.fetched_at(data, root)}

    def _step(self, data: str, root: Digest) -> Derivation | None:
        derivation = self.lineage.derivation(data, root)
        return derivation if derivation is not None and derivation.step is Step.JOIN else None
