"""What a job or query records in its slots, and what its releases cost."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import ZERO_DIGEST, Digest
from node.core.permits import Journal, Kind, Name
from node.core.permits.slots import InputSlot, PinSlot
from node.ledger.contracts.training import JobOptions, JobView, named_terms

CACHED_JOBS_MAX: Final = 32
"""The gate compares a job's digests before every step and every chunk."""


def permit_name(job: JobView) -> Name:
    """The permit under which this member takes part."""
    if job.study is None:
        return Name.of(Kind.JOB, job.id)
    return Name.of(Kind.STUDY, job.study)


def pin_of(job: JobView) -> bytes:
    """The id of a started job, and a digest of its terms, participants, keys and weights, which are public."""
    return job.id + _pin_digest((job.terms, *job.keys, *job.weights), job.options)


@lru_cache(CACHED_JOBS_MAX)
def _pin_digest(parts: tuple[object, ...], options: JobOptions) -> bytes:
    return digest("lepton/job/pin", *map(encode, (*parts, *named_terms(options))))


def pinned_ids(journal: Journal, name: Name) -> Iterator[Digest]:
    """The jobs or queries that have begun under a permit."""
    for release in journal.releases(name):
        id_ = Digest(release.digest[: len(ZERO_DIGEST)])
        if release.slot == PinSlot(id_).key:
            yield id_


def sent_rounds(journal: Journal, job: JobView) -> int:
    """In how many rounds this member has released an update."""
    numbers = range(1, job.terms.rounds + 1)
    return sum(journal.release(InputSlot(job.id, number).key) is not None for number in numbers)


def round_cost(job: JobView, earlier_rounds: int) -> int:
    """The cost of one more update of a training job. As on the ledger, the total is rounded up, not each share."""
    cost, rounds = job.privacy_cost or 0, job.terms.rounds
    before = -(-cost * earlier_rounds // rounds)
    after = -(-cost * (earlier_rounds + 1) // rounds)
    return after - before
