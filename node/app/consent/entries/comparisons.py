"""Finds the replacements that a recipient could compare with a version that it has, and so learn who has opted out."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from node.app.consent.entries.shown import Shown
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Kind
from node.core.permits.lineage import Lineage
from node.core.permits.slots import DownloadSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


class Held(NamedTuple):
    """A version whose key a recipient got."""

    data: str
    number: int
    root: Digest


def held_predecessor(shown: Shown, data: str, org: OrgId, root: Digest) -> Held | None:
    """A retired version whose key `org` got, and which has this replacement's rows, also as a copy or a derivative.

    None if there is none, or if `org` already has these rows without the excluded persons.
    """
    lineage = shown.journal.lineage
    if lineage.replacement(root) is None:
        return None
    held = defaultdict[Digest, list[Held]](list)
    for version in _versions_sent(shown, org):
        held[lineage.original(version.root)].append(version)
    outdated = {
        original: versions[-1]
        for original, versions in held.items()
        if all(lineage.retired_by(version.root) for version in versions)
    }
    if not outdated:
        return None
    if lineage.original(root) in held:
        return outdated.get(lineage.original(root))
    contents = _contents(shown)
    own = _sources(lineage, contents, data, root)
    related = (each for each in outdated.values() if own & _sources(lineage, contents, each.data, each.root))
    return next(related, None)


def comparison_finding(org: OrgId, held: Held) -> str:
    """For the replacement of a `held_predecessor`."""
    return Message.finding(
        "shows-who-left",
        "{org} has fetched version {held} of {data}. Comparing it with this replacement shows who has opted out.",
        org=org,
        held=held.number,
        data=held.data,
    )


def _versions_sent(shown: Shown, org: OrgId) -> Iterator[Held]:
    sent: set[tuple[str, int]] = set()
    for grant in shown.journal.permits(Kind.GRANT, stopped=True):
        if org in grant.orgs:
            slots = (DownloadSlot.parse(release.slot) for release in shown.journal.releases(grant.name))
            sent.update((grant.data[0], slot.version) for slot in slots if slot is not None)
    for data, number in sorted(sent):
        if (version := sharing.version(view(shown.state, sharing.NAME), data, number)) is not None:
            yield Held(data, number, version.commitment)


def _contents(shown: Shown) -> dict[Digest, set[bytes]]:
    """For each original version, the content fingerprints that it and its replacements have."""
    contents = defaultdict[Digest, set[bytes]](set)
    for version in [] if shown.records is None else shown.records.history():
        if version.fingerprint:
            contents[shown.journal.lineage.original(version.root)].add(version.fingerprint)
    return contents


def _sources(lineage: Lineage, contents: Mapping[Digest, set[bytes]], data: str, root: Digest) -> set[bytes]:
    """What identifies the rows of a version, and of those from which it is derived."""
    roots = [root, *(source.root for source in lineage.upstream(data, root))]
    originals = {lineage.original(each) for each in roots}
    return {content for original in originals for content in (original, *contents.get(original, ()))}
