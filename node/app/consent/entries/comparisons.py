"""Finds the versions that a recipient could compare with one that it has, and so learn who has opted out.

One rule covers replacements, and whatever is copied or derived from them at any time. A version *shows who left* if it
has the rows of a replacement, and the recipient got those rows before, in a version that is now retired. That ends once
the recipient got the replacement's rows in a version of the same data set.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from node.app.consent.entries.shown import Shown
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Kind
from node.core.permits.lineage import Lineage
from node.core.permits.slots import DownloadSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

type _Version = tuple[str, Digest]
"""A data set, and the fingerprint of one of its versions."""


class Held(NamedTuple):
    """A version whose key a recipient got."""

    data: str
    number: int
    root: Digest


def held_predecessor(shown: Shown, data: str, org: OrgId, root: Digest) -> Held | None:
    """The retired version with which `org` could compare this one; None if it doesn't show who left."""
    lineage = shown.journal.lineage
    if not lineage.exclusions():
        return None
    rows = _Rows(shown)
    earlier = rows.before_opt_outs(data, root)
    if not earlier:
        return None
    retired = []
    for held in _versions_sent(shown, org):
        if lineage.retired_by(held.root):
            retired.append(held)
        elif held.data == data:
            earlier -= rows.before_opt_outs(held.data, held.root)
    return next((held for held in reversed(retired) if earlier & rows.versions_in(held.data, held.root)), None)


def has_replaced_rows(lineage: Lineage, data: str, root: Digest) -> bool:
    """Whether a version is a replacement, or is derived from one. It needs no record of the vault."""
    roots = (root, *(source.root for source in lineage.upstream(data, root)))
    return any(map(lineage.replacement, roots))


def comparison_finding(org: OrgId, held: Held) -> str:
    """For a version that has a `held_predecessor`."""
    return Message.finding(
        "shows-who-left",
        "{org} has fetched version {held} of {data}. Comparing it with these rows shows who has opted out.",
        org=org,
        held=held.number,
        data=held.data,
    )


class _Rows:
    """Follows a version's rows to other versions. Without the vault's records, it finds no copies."""

    def __init__(self, shown: Shown) -> None:
        self._lineage = shown.journal.lineage
        self._copies: dict[Digest, list[_Version]] = {}
        by_content = defaultdict[bytes, list[_Version]](list)
        for version in [] if shown.records is None else shown.records.history():
            if version.fingerprint:
                by_content[version.fingerprint].append((f"{shown.org}/{version.name}", version.root))
                self._copies[version.root] = by_content[version.fingerprint]

    def versions_in(self, data: str, root: Digest) -> set[_Version]:
        """Those whose rows it has: itself, its sources and its exact copies, and theirs in turn."""
        found = [(data, root)]
        for each_data, each_root in found:
            sources = [(source.data, source.root) for source in self._lineage.upstream(each_data, each_root)]
            related = dict.fromkeys((*sources, *self._copies.get(each_root, ())))
            found += [version for version in related if version not in found]
        return set(found)

    def before_opt_outs(self, data: str, root: Digest) -> set[_Version]:
        """The retired versions whose rows it has without the excluded persons."""
        earlier: set[_Version] = set()
        pending = list(self.versions_in(data, root))
        for each_data, each_root in pending:
            if (replacement := self._lineage.replacement(each_root)) is not None:
                further = self.versions_in(each_data, replacement.parent) - earlier
                earlier |= further
                pending += further
        return {(each_data, each_root) for each_data, each_root in earlier if self._lineage.retired_by(each_root)}


def _versions_sent(shown: Shown, org: OrgId) -> Iterator[Held]:
    sent: set[tuple[str, int]] = set()
    for grant in shown.journal.permits(Kind.GRANT, stopped=True):
        if org in grant.orgs:
            slots = (DownloadSlot.parse(release.slot) for release in shown.journal.releases(grant.name))
            sent.update((grant.data[0], slot.version) for slot in slots if slot is not None)
    for data, number in sorted(sent):
        if (version := sharing.version(view(shown.state, sharing.NAME), data, number)) is not None:
            yield Held(data, number, version.commitment)
