"""Chooses the `--read-as` hints of a job's approval: the operator's, or else those that it gave for the same data."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from node.app.consent.entries.approvals import approval_in, find_options, options_of
from node.app.consent.entries.shown import Shown
from node.app.daemon.data_choice import DataChooser
from node.app.folder.selections import SelectedDataSet, data_name, given_hints
from node.base.messages import Message
from node.base.read_hints import CELLWISE, FALLBACK_ENCODING, LEGACY_LAYOUT, as_options, describe_inapplicable
from node.base.types import Digest
from node.core.permits import Journal, Kind
from node.edge.rpc import OperatorRefusal
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import hints_for_job
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView


@dataclass(frozen=True, slots=True)
class Hints:
    """The hints of an approval, and the notes that tell the operator about them."""

    read_as: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


async def choose_hints(
    shown: Shown, chooser: DataChooser, job: JobView, chosen: str | SelectedDataSet, given: Sequence[str]
) -> Hints:
    """Return the hints for a path or a data set. Raises `OperatorRefusal` if they cannot apply.

    Without any, those of an earlier attempt to approve this job are kept, or those of the job that it continues.
    """
    if not JobSpec.of(job).has_columns:
        if given:
            raise OperatorRefusal(describe_inapplicable(given))
        return Hints()
    data = chosen if isinstance(chosen, str) else chosen.data
    earlier_data, earlier = _earlier_hints(shown.journal, _lineage(shown, job))
    read_as = tuple(dict.fromkeys(given)) or (earlier if earlier_data == data else ())
    notes = []
    if read_as and given:
        notes.append(Message.of("your data is read with {options}", options=as_options(read_as)))
    elif read_as:
        notes.append(Message.of("your data is read with {options}, as before", options=as_options(read_as)))
    if not read_as and not earlier and JobSpec.of(job).start is not None:
        # Only the ledger says which job a model comes from, so it could hide the one that had hints.
        earlier_data, earlier = data, _last_hints(shown.journal, data)
    if dropped := [hint for hint in earlier if hint not in read_as and not hint.startswith(FALLBACK_ENCODING)]:
        notes.append(
            Message.of(
                "your earlier approval of {data} had {options}, which this one doesn't use",
                data=earlier_data,
                options=as_options(dropped),
            )
        )
    approved = _approved_hints(shown, job)
    if approved is not None and LEGACY_LAYOUT in approved and LEGACY_LAYOUT not in read_as:
        read_as += (LEGACY_LAYOUT,)
    # With a cost, the recipe is valid, or `why_inconsistent` would have refused the job.
    if job.privacy_cost is not None and (approved is None or CELLWISE in approved):
        read_as = hints_for_job(JobSpec.of(job).recipe, read_as)
    is_new_private = job.privacy_cost is not None and approved is None
    read_as = await asyncio.to_thread(chooser.complete_hints, chosen, read_as, is_new_private=is_new_private)
    return Hints(read_as, tuple(notes))


def _approved_hints(shown: Shown, job: JobView) -> tuple[str, ...] | None:
    """If the ledger already has this member's row count, the hints with which it was found. A repetition needs them."""
    options = find_options(shown.journal, job.id)
    if options is None or not approval_in(job, shown.org):
        return None
    return options.selection.read_as


def _earlier_hints(journal: Journal, jobs: Iterable[Digest]) -> tuple[str, tuple[str, ...]]:
    """The data and the hints of the first of these jobs that has a permit."""
    for id_ in jobs:
        if (options := find_options(journal, id_)) is not None:
            return data_name(options.selection), given_hints(options.selection)
    return "", ()


def _last_hints(journal: Journal, data: str) -> tuple[str, ...]:
    """Those of the newest permit for this data that has any."""
    for permit in reversed(journal.permits(Kind.JOB, stopped=True)):
        selection = options_of(permit).selection
        if data_name(selection) == data and (hints := given_hints(selection)):
            return hints
    return ()


def _lineage(shown: Shown, job: JobView) -> Iterator[Digest]:
    """The job, and then the jobs whose model it starts from."""
    yield job.id
    if (start := JobSpec.of(job).start) is not None:
        for earlier in training.jobs_of(view(shown.state, training.CONTRACT), shown.org):
            if earlier.result is not None and earlier.result.model.hex() == start.sha256:
                yield earlier.id
