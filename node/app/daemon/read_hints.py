"""Chooses the `--read-as` hints of a job's approval: the operator's, or else those that it gave for the same data."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from node.app.folder.approved_data import ApprovedRows
from node.app.folder.commitments import FileCommitment
from node.base.ports import StateReader
from node.base.read_hints import LEGACY_MATCHING, ZEROED, as_options, describe_inapplicable
from node.base.types import Digest, OrgId
from node.learning.spec.job import JobSpec
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView
from node.operator import OperatorRefusal


@dataclass(frozen=True, slots=True)
class Hints:
    """The hints of an approval, and the notes that tell the operator about them."""

    read_as: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


async def choose_hints(
    state: StateReader, org: OrgId, rows: ApprovedRows, job: JobView, data: str, given: Sequence[str]
) -> Hints:
    """Return the hints for `data`, a path or a data set's name. Raises `OperatorRefusal` if they cannot apply.

    Without any, those of an earlier attempt to approve this job are kept, or those of the job that it continues.
    """
    if not JobSpec.lenient(job.terms.recipe).has_columns:
        if given:
            raise OperatorRefusal(describe_inapplicable(given))
        return Hints()
    earlier_data, earlier = await _earlier_hints(state, org, rows, job)
    read_as = tuple(dict.fromkeys(given)) or (earlier if earlier_data == data else ())
    notes = [f"your data is read with {as_options(read_as)}{'' if given else ', as before'}"] if read_as else []
    if dropped := [hint for hint in earlier if hint not in read_as]:
        notes.append(f"your earlier approval of {earlier_data} had {as_options(dropped)}, which this one doesn't use")
    return Hints(read_as, tuple(notes))


async def _earlier_hints(
    state: StateReader, org: OrgId, rows: ApprovedRows, job: JobView
) -> tuple[str, tuple[str, ...]]:
    for id_ in _lineage(state, org, job):
        if (selection := await rows.selection(id_)) is not None:
            data = selection.path if isinstance(selection, FileCommitment) else selection.data
            # A new approval has a new row count, so it needn't keep the earlier rule.
            return data, tuple(hint for hint in selection.read_as if not hint.startswith((LEGACY_MATCHING, ZEROED)))
    return "", ()


def _lineage(state: StateReader, org: OrgId, job: JobView) -> Iterator[Digest]:
    """The job, and then the jobs whose model it starts from."""
    yield job.id
    if (start := JobSpec.lenient(job.terms.recipe).start) is not None:
        for earlier in training.jobs_of(view(state, training.CONTRACT), org):
            if earlier.result is not None and earlier.result.model.hex() == start.sha256:
                yield earlier.id
