"""Finds the replacements that a recipient could compare with a version that it has, and so learn who has opted out."""

from node.app.consent.entries.shown import Shown
from node.base.types import Digest, OrgId
from node.core.permits import Kind
from node.core.permits.slots import DownloadSlot
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view


def comparable_versions(shown: Shown, data: str, org: OrgId) -> dict[int, int]:
    """By the ledger's number of each usable replacement that `org` lacks, that of a predecessor whose key it got."""
    lineage = shown.journal.lineage
    versions = list(sharing.versions(view(shown.state, sharing.NAME), data))
    replacements = [each for each in versions if lineage.replacement(each.commitment) is not None]
    if not replacements:
        return {}
    sent = _keys_sent(shown, data, org)
    held: dict[Digest, int] = {
        lineage.original(each.commitment): each.number for each in versions if each.number in sent
    }
    comparable = {}
    for version in replacements:
        original = lineage.original(version.commitment)
        if original in held and version.number not in sent and lineage.retired_by(version.commitment) is None:
            comparable[version.number] = held[original]
    return comparable


def comparison_risks(shown: Shown, data: str, org: OrgId, terms: access.GrantTerms) -> list[str]:
    """What an approver accepts by granting on these terms."""
    if not terms.releases_rows:
        return []
    return [
        f"{org} has fetched version {earlier}, which version {number} replaces. Comparing the two shows exactly who "
        "has opted out."
        for number, earlier in comparable_versions(shown, data, org).items()
        if terms.covers(number)
    ]


def _keys_sent(shown: Shown, data: str, org: OrgId) -> set[int]:
    numbers: set[int] = set()
    for grant in shown.journal.permits(Kind.GRANT, stopped=True):
        if data in grant.data and org in grant.orgs:
            slots = (DownloadSlot.parse(release.slot) for release in shown.journal.releases(grant.name))
            numbers.update(slot.version for slot in slots if slot is not None)
    return numbers
