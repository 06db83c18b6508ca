"""Records how each training job has ended, so that no later ledger can name other weights or trainers for it.

A member computes an exact job's result itself, and `JobGate` records that first. In other jobs, the participants choose
each round's model, also while this member is away, so the first result that the ledger shows is the one that counts.
"""

from collections.abc import Iterator

from node.app.folder.permits.approvals import terms_of
from node.app.folder.permits.job_slots import pin_slot, result_slot
from node.app.folder.permits.shown import Shown, id_in
from node.app.folder.settings import Folder
from node.core.permits import Kind, Release
from node.engine.training.result_digest import shown_result
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState


def imported_results(folder: Folder, shown: Shown) -> Iterator[Release]:
    """For a folder of 0.5.0 or earlier, after its approvals."""
    return ended_results(shown, has_missed_work=True)


def ended_results(shown: Shown, *, has_missed_work: bool) -> Iterator[Release]:
    """`has_missed_work` says that the journal may lack what this member did, as after an upgrade or a restore."""
    journal = shown.journal
    jobs = view(shown.state, training.CONTRACT)
    for permit in journal.permits(Kind.JOB):
        id_ = id_in(permit.name.subject)
        if journal.release(result_slot(id_)) is not None:
            continue
        has_begun = journal.release(pin_slot(id_)) is not None
        if not (has_begun or has_missed_work):
            continue
        job = training.job(jobs, id_)
        if job is None or job.active or job.state is JobState.PROPOSED or terms_of(job) != permit.terms:
            continue
        if has_missed_work or not job.exact:
            yield Release(permit.name, result_slot(id_), shown_result(jobs, job))
        else:
            yield Release(permit.name, result_slot(id_))
