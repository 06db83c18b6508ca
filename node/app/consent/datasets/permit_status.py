"""Finds the versions that a permit lets others use, and returns their status. Functions block, and raise `OSError`."""

from collections.abc import Iterator

from node.app.consent.datasets.fetched_exports import has_fetched_rows
from node.app.consent.datasets.status import Action, Statuses, retired
from node.app.consent.entries.approvals import approval_in, job_or_study, options_of
from node.app.consent.entries.following import open_approvals
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.job_permits import validated_id
from node.app.consent.entries.linkage_repeats import OPTED_OUT, is_paused
from node.app.consent.entries.linkages import choices_of
from node.app.consent.entries.shown import ReplicaTerms, id_in
from node.app.consent.entries.task_approvals import approval_terms
from node.app.consent.entries.task_versions import versions_opened, versions_read
from node.app.consent.lifecycle.store import journal_of
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import Digest, data_owner
from node.core.permits import Journal, Kind, Name, Permit
from node.core.permits.lineage import Copy
from node.core.permits.status import USABLE, Condition, DataStatus, all_of, any_of
from node.ledger.contracts import tasks, training
from node.ledger.contracts.contract import view


def permit_status(statuses: Statuses, name: Name) -> DataStatus:
    """The status of the data that a new use of a permit needs."""
    journal = journal_of(statuses.folder).read()
    permit = journal.last(name)
    if permit is None:
        return USABLE
    copies = [copy_status(statuses, copy, is_sent=bool(permit.orgs)) for copy in journal.lineage.copies(name.id)]
    return all_of([*_needed(statuses, journal, permit), *copies])


def task_status(statuses: Statuses, id_: Digest, task: tasks.Task, data: str) -> DataStatus:
    """That of all versions of one of this member's data sets which a task has read, or may read."""
    opened = versions_opened(journal_of(statuses.folder).read(), id_, data)
    roots = [*opened, *versions_read(statuses.state, task, data)]
    return all_of(statuses.of_version(data, root, Action.SHARE) for root in (*roots, None))


def copy_status(statuses: Statuses, copy: Copy, *, is_sent: bool) -> DataStatus:
    """That of a file of a task or job. `is_sent` says whether other members would get it."""
    lineage = journal_of(statuses.folder).read().lineage
    if not has_fetched_rows(lineage, statuses.org, copy.data):
        status = statuses.of_version(copy.data, copy.root, Action.SHARE)
    elif is_sent:
        status = DataStatus(Condition.FORBIDDEN, Message.of("only their owner may share fetched rows"))
    else:
        status = statuses.of_version(copy.data, copy.root, Action.READ)
    if copy.root is None and lineage.exclusions(copy.data):
        status = retired("it", copy.data)
    if status.is_usable and statuses.has_budget(copy.data):
        status = DataStatus(Condition.FORBIDDEN, Message.of("sending it would bypass that data set's privacy budget"))
    if status.is_usable:
        return status
    return DataStatus(
        status.condition,
        Message.of("one of its files is a copy of {data}, and {reason}", data=copy.data, reason=status.reason),
    )


def _needed(statuses: Statuses, journal: Journal, permit: Permit) -> Iterator[DataStatus]:
    match permit.name.kind:
        case Kind.JOB | Kind.STUDY:
            yield _approved_status(statuses, journal, permit)
        case Kind.QUERY:
            yield from (permit_status(statuses, study) for study in permit.requires)
            query = training.job(view(statuses.state, training.CONTRACT), id_in(permit.name.subject))
            if query is not None and (job := validated_id(query)) is not None:
                yield permit_status(statuses, Name.of(Kind.JOB, job))
        case Kind.LINKAGE:
            yield statuses.of_selection(choices_of(permit).source.selection, Action.SHARE)
        case Kind.REPEAT:
            if is_paused(journal, permit):
                yield DataStatus(Condition.PAUSED, OPTED_OUT)
            yield statuses.of_latest(permit.data[0], Action.SHARE)
        case Kind.REPLICA:
            terms = decode(ReplicaTerms, permit.terms)
            yield statuses.of_version(terms.call.data, terms.fingerprint, Action.KEEP)
        case Kind.TASK:
            id_ = id_in(permit.name.subject)
            if (task := tasks.task(view(statuses.state, tasks.NAME), id_)) is not None:
                yield from (task_status(statuses, id_, task, data) for data in permit.data)
        case Kind.RUN:
            yield from (
                statuses.of_version(one.data, one.root, Action.SHARE) for one in approval_terms(permit).versions
            )
        case Kind.FOLLOW:
            # Only a person can resume a study after an opt-out.
            approved = [permit_status(statuses, one.name) for one in open_approvals(journal, permit.family)]
            yield from (status for status in approved if status.is_retired)
            yield from (statuses.of_latest(data, Action.ANALYZE) for data in permit.data)
        case Kind.GRANT if permit.options and (versions := permitted_terms(journal, permit).versions):
            yield any_of(statuses.of_registered(permit.data[0], number, Action.SHARE) for number in versions)
        case Kind.BUDGET:
            # A budget lets nothing out.
            return
        case _:
            # Like an unlimited grant, it covers all versions of the data sets that it names.
            yield any_of(statuses.of_data_set(data) for data in permit.data if data_owner(data) == statuses.org)


def _approved_status(statuses: Statuses, journal: Journal, permit: Permit) -> DataStatus:
    if not permit.options:
        return USABLE
    options = options_of(permit)
    is_derived = any(map(journal.lineage.origins, permit.data))
    # This is asked for every chunk, and usually needs no record of the ledger.
    if not is_derived and statuses.of_selection(options.selection, Action.ANALYZE).is_usable:
        return USABLE
    shown = job_or_study(statuses.state, id_in(permit.name.subject))
    own = approval_in(shown, statuses.org)
    # An attempt that the ledger never accepted opens no rows, and must not block an approval with other data. But once
    # something was released, a ledger without the approval must not hide which data it came from.
    if not journal.has_releases(permit.name) and (own is None or own.data != options.fingerprint):
        return USABLE
    return statuses.of_selection(options.selection, Action.ANALYZE, None if shown is None else shown.terms.purpose)
