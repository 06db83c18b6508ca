"""The slots of a job or query in the journal, and what its releases cost. Their names are part of the format."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import ZERO_DIGEST, Digest
from node.core.permits import Journal, Kind, Name
from node.ledger.contracts.training import JobOptions, JobView, named_terms

CACHED_JOBS_MAX: Final = 32
"""The gate compares a job's digests before every step and every chunk."""


def permit_name(job: JobView) -> Name:
    """The permit under which this member takes part."""
    if job.study is None:
        return Name.of(Kind.JOB, job.id)
    return Name.of(Kind.STUDY, job.study)


def pin_slot(id_: Digest) -> str:
    """Like the names of a job's files, it has only the short id. So no second job can claim those files."""
    return f"job {id_.hex()[:16]} terms"


def files_slot(id_: Digest) -> str:
    """For the id and terms of the job whose files are stored under this short id. It can precede the approval."""
    return f"job {id_.hex()[:16]} files"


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
        if release.slot == pin_slot(id_):
            yield id_


def key_slot(id_: Digest) -> str:
    """For the one statement that this member signs about its job key for a query."""
    return f"job {id_.hex()} key"


def input_slot(id_: Digest, training_round: int) -> str:
    """For the statistics of round 0, or the root of a later update. A root is keyed by its update's secret seed."""
    return f"job {id_.hex()} round {training_round} input"


def seal_slot(id_: Digest, sums: int) -> str:
    """For the salted digest of the masked total and the seed commitments, after `sums` sums of a query.

    It names no round, because a forged ledger could begin another one before a sum that is already open.
    """
    return f"job {id_.hex()} sum {sums + 1} seal"


def commitment_slot(id_: Digest, training_round: int, attempt: int) -> str:
    """For what a commitment publishes: the root, the score, the peak and the clip count."""
    return f"job {id_.hex()} round {training_round} commitment {attempt}"


def crash_slot(id_: Digest, number: int) -> str:
    """For one of the few different crashes of a job's program that its proposer may learn of."""
    return f"job {id_.hex()} crash {number}"


def end_slot(id_: Digest) -> str:
    """Marks an ended job, whose inputs the journal may lack. It gets no further ones."""
    return f"job {id_.hex()} ended"


def result_slot(id_: Digest) -> str:
    """For a query's result, or the one of a training job that may be validated. Without one, its digest is empty."""
    return f"job {id_.hex()} result"


def sent_rounds(journal: Journal, job: JobView) -> int:
    """In how many rounds this member has released an update."""
    numbers = range(1, job.terms.rounds + 1)
    return sum(journal.release(input_slot(job.id, number)) is not None for number in numbers)


def round_cost(job: JobView, earlier_rounds: int) -> int:
    """The cost of one more update of a training job. As on the ledger, the total is rounded up, not each share."""
    cost, rounds = job.privacy_cost or 0, job.terms.rounds
    before = -(-cost * earlier_rounds // rounds)
    after = -(-cost * (earlier_rounds + 1) // rounds)
    return after - before
