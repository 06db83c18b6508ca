"""Finds the replacements that a recipient could compare with a version that it has, and so learn who has opted out."""

from node.app.consent.entries.shown import Shown
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Kind
from node.core.permits.slots import DownloadSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


def held_predecessor(shown: Shown, data: str, org: OrgId, root: Digest) -> int | None:
    """The ledger's number of a retired version that this one replaces, and whose key `org` got.

    None if there is none, or if `org` already has these rows without the excluded persons.
    """
    lineage = shown.journal.lineage
    if lineage.replacement(root) is None:
        return None
    sent = _keys_sent(shown, data, org)
    held = [
        version
        for version in sharing.versions(view(shown.state, sharing.NAME), data)
        if version.number in sent and lineage.original(version.commitment) == lineage.original(root)
    ]
    if not held or any(lineage.retired_by(version.commitment) is None for version in held):
        return None
    return held[-1].number


def comparison_finding(org: OrgId, held: int) -> str:
    """For the replacement of a `held_predecessor`."""
    return Message.finding(
        "shows-who-left",
        "{org} has fetched version {held}. Comparing it with its replacement shows exactly who has opted out.",
        org=org,
        held=held,
    )


def _keys_sent(shown: Shown, data: str, org: OrgId) -> set[int]:
    numbers: set[int] = set()
    for grant in shown.journal.permits(Kind.GRANT, stopped=True):
        if data in grant.data and org in grant.orgs:
            slots = (DownloadSlot.parse(release.slot) for release in shown.journal.releases(grant.name))
            numbers.update(slot.version for slot in slots if slot is not None)
    return numbers
