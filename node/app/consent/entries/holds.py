"""The findings that arise in a job's rounds, and hold back this member's updates until its approvers accept them.

- Only a permit with a `WatchedSlot` is held. Work under a permit without it goes on.
- A private job never gets that slot: one row can cause a finding, and other members would see the absence.
- The journal has only a finding's code, because its text may quote the data.
"""

from collections.abc import Iterable
from typing import Final

from node.app.consent.entries.acceptances import accepted_for
from node.app.text.words import word
from node.base.findings.acceptance import unaccepted
from node.base.findings.catalog import DECLARATIONS
from node.base.messages import Message, without_label
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import FoundSlot, WatchedSlot
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobView

HELD_CODE: Final = "updates-held"


def watch_entries(journal: Journal, job: JobView) -> list[Release]:
    """What a new approval adds to the journal, so that findings can hold its updates."""
    slot = WatchedSlot(job.id).key
    if job.exact or JobSpec.of(job).claims_privacy or journal.release(slot) is not None:
        return []
    return [Release(_name(job.id), slot)]


def hold_entries(journal: Journal, job: Digest, notes: Iterable[str]) -> list[Release]:
    """The entries for those notes of a round that hold the job's updates."""
    if journal.release(WatchedSlot(job).key) is None:
        return []
    stopping = unaccepted(notes, accepted_for(journal, Name.of(Kind.JOB, job)))
    codes = {finding.name for note in stopping for finding in note.findings if finding.name in DECLARATIONS}
    slots = [FoundSlot(job, code).key for code in sorted(codes)]
    return [Release(_name(job), slot) for slot in slots if journal.release(slot) is None]


def holding_findings(journal: Journal, job: Digest) -> list[Message]:
    """The findings that hold the job's updates now, each with its declared summary."""
    slots = (FoundSlot.parse(release.slot) for release in journal.releases(_name(job)))
    codes = [slot.code for slot in slots if slot is not None and slot.code in DECLARATIONS]
    if not codes:
        return []
    notes = [Message.finding(code, "{summary}", summary=word(DECLARATIONS[code].summary)) for code in codes]
    return unaccepted(notes, accepted_for(journal, Name.of(Kind.JOB, job)))


def why_held(journal: Journal, job: Digest) -> str | None:
    """The cause and the remedy, for this member's operator. None if the job's updates may leave."""
    findings = holding_findings(journal, job)
    if not findings:
        return None
    return Message.error(
        HELD_CODE,
        "its updates are held back. {causes} For details, run `{lepton job logs} {id}`. Either leave the job, or go on "
        "regardless with: {lepton permit accept} {id} {options}",
        causes=Message(" ").join(map(without_label, findings)),
        id=job.hex()[:16],
        options=" ".join(f"--accept {finding.code}" for finding in findings),
    )


def _name(job: Digest) -> Name:
    """Nothing is sent, so these entries must not count among the releases of the permit itself."""
    return Name.of(Kind.PROPOSAL, job.hex(), "findings")
