"""Ties stored files to the terms of their job, so that no ledger can show them as those of another job."""

from node.app.consent.entries.approvals import has_other_terms, terms_of
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import FilesSlot, PinSlot
from node.ledger.contracts.training import JobView


def has_known_terms(journal: Journal, job: JobView) -> bool:
    """Whether this member has approved, proposed or stored files for the job, with the terms that it now has."""
    permits = (journal.last(Name.of(kind, job.id)) for kind in (Kind.JOB, Kind.PROPOSAL))
    is_known = any(permits) or journal.release(FilesSlot(job.id).key) is not None
    return is_known and not has_other_terms(journal, job)


def has_foreign_files(journal: Journal, id_: Digest) -> bool:
    """Whether the files under this id's short form belong to a job with another id."""
    claims = (journal.release(PinSlot(id_).key), journal.release(FilesSlot(id_).key))
    return any(claim is not None and not claim.digest.startswith(id_) for claim in claims)


def has_proposed(journal: Journal, job: JobView) -> bool:
    """Whether this member has proposed the job with these terms."""
    permit = journal.last(Name.of(Kind.PROPOSAL, job.id))
    return permit is not None and permit.terms == terms_of(job)


def claim(job: JobView, journal: Journal) -> list[Release]:
    """The entry that precedes a job's first file. Store nothing if the job `has_other_terms` afterwards."""
    if journal.release(FilesSlot(job.id).key) is not None or has_other_terms(journal, job):
        return []
    # Nothing is sent, so it must not count among the releases of a permit.
    return [Release(Name.of(Kind.PROPOSAL, job.id, "files"), FilesSlot(job.id).key, job.id + terms_of(job))]
