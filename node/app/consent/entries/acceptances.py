"""The findings that a permit's approvers have accepted, as entries of the journal."""

from collections.abc import Iterable

from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import AcceptedSlot


def acceptance_entries(journal: Journal, permit: Name, accepted: Iterable[str]) -> list[Release]:
    """The entries that add these acceptances to a permit, each as `CODE` or `CODE:COLUMN`."""
    slots = [AcceptedSlot(bytes.fromhex(permit.id), acceptance) for acceptance in sorted(accepted)]
    return [Release(_name(permit), slot.key) for slot in slots if journal.release(slot.key) is None]


def accepted_for(journal: Journal, permit: Name) -> list[str]:
    """What all approvals of this name have accepted, oldest first."""
    slots = (AcceptedSlot.parse(release.slot) for release in journal.releases(_name(permit)))
    return [slot.finding for slot in slots if slot is not None]


def _name(permit: Name) -> Name:
    """Nothing is sent, so these entries must not count among the releases of the permit itself."""
    return Name.of(Kind.PROPOSAL, permit.id, "accepted")
