"""What becomes of each contract's entries when a network is refounded.

Every entry is kept unless its contract's rule changes it. Heights continue on the new chain, so those in the state stay
valid. A rule never refunds a privacy budget.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from node.base.codec import decode
from node.base.types import Digest
from node.ledger import system
from node.ledger.contracts import membership, resources, studies, tasks, training
from node.ledger.contracts.contract import Context
from node.ledger.contracts.membership import State
from node.ledger.contracts.membership import store as members
from node.ledger.contracts.studies.store import study_key
from node.ledger.contracts.studies.types import Study, StudyState
from node.ledger.contracts.tasks import ranges
from node.ledger.contracts.tasks import store as task_store
from node.ledger.contracts.tasks.types import TaskState
from node.ledger.contracts.training.query_charges import make_charges_final
from node.ledger.contracts.training.state_keys import job_key
from node.ledger.contracts.training.store import forget_query
from node.ledger.contracts.training.types import Job, JobState

REASON: Final = "the network was refounded"

Rule = Callable[[Context], Iterator[str]]
"""Changes a contract's entries, and yields a line for each thing that doesn't carry over.

The context's members are the founders, while the `sys/` entries are still those of the old chain.
"""


def _keep(context: Context) -> Iterator[str]:
    yield from ()


def _membership(context: Context) -> Iterator[str]:
    departing = membership.departing(context)
    for org, status in membership.statuses(context):
        if org in context.members.keys or status.state not in (State.MEMBER, State.CANDIDATE):
            continue
        members.set_status(context, org, departing.get(org, State.REMOVED), context.height)
        if org not in departing:
            context.put(members.absent_key(org), b"")
        yield f"the membership of {org}, whose name stays reserved"
    for id_, _ in membership.open_motions(context):
        yield f"motion {short_id(id_)}"
    # A founder's queued node key is on its card, and so in the genesis.
    for prefix in ("motion/", "opened/", "queue/"):
        for key, _value in context.scan(prefix):
            context.delete(key)


def _resources(context: Context) -> Iterator[str]:
    # Leases expire by themselves, and ending one could delete replicas.
    for org, _ in resources.offers(context):
        if org not in context.members.keys:
            context.delete(f"offer/{org}")
            context.delete(f"bandwidth/offer/{org}")
            if resources.per_member(context, org) is not None:
                context.delete(f"per-member/{org}")
            yield f"the resource offer of {org}"


def _studies(context: Context) -> Iterator[str]:
    # Ended studies stay, because owners compare new studies with them before they answer a query.
    for key, value in context.scan("study/"):
        if (study := decode(Study, value)).is_open:
            id_ = id_in(key)
            context.store(study_key(id_), replace(study, state=StudyState.WITHDRAWN, reason=REASON))
            yield f"{study.state.name.lower()} study {short_id(id_)} ({study.terms.name})"


def _tasks(context: Context) -> Iterator[str]:
    for id_ in task_store.active(context):
        task = task_store.known(context, id_)
        ranges.end(context, id_, task, TaskState.STOPPED, REASON)
        yield f"task {short_id(id_)} ({task.terms.name})"


def _training(context: Context) -> Iterator[str]:
    # Even a job that hasn't started keeps its charge: an absent member may hold one more block, in which it did.
    for key, value in context.scan("job/"):
        record, id_ = decode(Job, value), id_in(key)
        if record.state not in (JobState.PROPOSED, JobState.PREPARING, JobState.TRAINING):
            continue
        job, has_started = training.job(context, id_), record.state is not JobState.PROPOSED
        assert job is not None, "the scan found it"
        ended = replace(record, state=JobState.FAILED if has_started else JobState.WITHDRAWN, reason=REASON)
        context.store(job_key(id_), ended)
        make_charges_final(context, id_)
        forget_query(context, id_)
        kind = f"{'running' if has_started else 'proposed'} {'job' if job.study is None else 'query'}"
        # A job is charged with each approval, and a query when it is asked.
        is_charged = job.privacy_cost and (job.approvals or job.study is not None)
        charged = ", whose privacy cost is not refunded" if is_charged else ""
        yield f"{kind} {short_id(id_)} ({job.name}){charged}"


RULES: Final[Mapping[str, Rule]] = {
    "access": _keep,
    "agreements": _keep,
    "evidence": _keep,
    "linkages": _keep,
    membership.NAME: _membership,
    "privacy": _keep,
    "replicas": _keep,
    resources.NAME: _resources,
    "rules": _keep,
    "schemas": _keep,
    "sharing": _keep,
    studies.CONTRACT: _studies,
    tasks.NAME: _tasks,
    training.CONTRACT: _training,
}
"""Every contract needs a rule. A state with the entries of any other cannot be refounded."""


def has_rule(key: bytes) -> bool:
    """Whether it is known what becomes of this key of the state."""
    return key.partition(b"/")[0].decode(errors="replace") in (system.SYSTEM, *RULES)


def id_in(key: str) -> Digest:
    """The id at the end of an entry's key."""
    return Digest(bytes.fromhex(key.rpartition("/")[2]))


def short_id(id_: Digest) -> str:
    """An id as the operator sees it."""
    return id_.hex()[:8]
