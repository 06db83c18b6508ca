"""Verifies the model files of ended jobs against their digests on the ledger. A running job verifies its own."""

import hashlib
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from node.app.admin.integrity.stores import FROM_BACKUP, STATE_ERRORS, Damage, Part, Stores, describe_failure
from node.app.consent.entries.purges import is_purged
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.stored_ledger import stored_ledger
from node.base.limits import SHORT_ID_DIGITS
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.engine.training.files import OPTIMIZER_SUFFIX, model_path, stored_rounds, tombstone
from node.engine.training.short_ids import full_ids, owns_files
from node.learning.spec.modelfile import HEADER_BYTES_MAX, optimizer_digest
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView

DOWNLOAD_S_MAX = 600
"""For this long after a job has last written a file, its result may still be on its way."""


def model_parts(stores: Stores) -> Iterator[Part]:
    """One for each stored model, and for each result that should be stored."""
    for folder in sorted(stores.folder.models.glob("[0-9a-f]" * SHORT_ID_DIGITS)):
        # The ledger's own parts report its damage.
        with suppress(*STATE_ERRORS):
            yield from _job_parts(stores, folder.name)


def _job_parts(stores: Stores, short_id: str) -> list[Part]:
    parts: list[Part] = []
    with stored_ledger(stores.folder) as state:
        jobs = view(state, training.CONTRACT)
        for id_ in list(full_ids(state, short_id)):
            job = training.job(jobs, id_)
            if job is None or job.active or not owns_files(stores.org, job):
                continue
            numbers = {number for number, _ in stored_rounds(stores.folder.models, id_)}
            if job.result is not None:
                numbers.add(job.result.training_round)
            for number in sorted(numbers):
                record = training.training_round(jobs, id_, number)
                if record is not None and record.model is not None:
                    parts.append(partial(_verify_model, stores, job, number, record.model))
    return parts


def _verify_model(stores: Stores, job: JobView, number: int, digest: Digest) -> Iterator[Damage]:
    path = model_path(stores.folder.models, job.id, number)
    version = f"{path.parent.name}/{job.sums if job.chained else number}"
    advice = Message.of(
        "run: {lepton model restore} {version}. If no participant has it, {from_backup}",
        version=version,
        from_backup=FROM_BACKUP,
    )
    is_result = job.result is not None and job.result.training_round == number
    try:
        if _sha256(path) != digest:
            yield Damage(path, Message.of("{path} does not match its digest on the ledger", path=path), advice)
        elif is_result and job.options.server_optimizer is not None:
            yield from _verify_optimizer(path, advice)
    except FileNotFoundError:
        if is_result and _should_have_result(stores, job, path):
            yield Damage(path, Message.of("{path} is missing: it is a job's result", path=path), advice)
    except OSError as error:
        yield Damage(path, describe_failure(path, error), advice)


def _verify_optimizer(model: Path, advice: str) -> Iterator[Damage]:
    path = model.with_suffix(OPTIMIZER_SUFFIX)
    with suppress(FileNotFoundError, LearnerError), model.open("rb") as file:
        if optimizer_digest(file.read(HEADER_BYTES_MAX)) not in (None, _sha256(path)):
            yield Damage(path, Message.of("{path} does not match its digest in the model", path=path), advice)


def _should_have_result(stores: Stores, job: JobView, path: Path) -> bool:
    if job.state is not JobState.DONE or job.study is not None or job.is_left_out(stores.org):
        return False
    try:
        if tombstone(path).exists() or is_purged(journal_of(stores.folder).read(), job.id):
            return False
        return all(time.time() - file.stat().st_mtime > DOWNLOAD_S_MAX for file in path.parent.iterdir())
    except OSError:
        return False  # A purge is deleting the folder, or the journal is damaged.


def _sha256(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()
