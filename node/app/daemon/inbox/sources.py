"""The sources of the inbox's items. A further one is a function and a line in `SOURCES`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from node.app.consent.datasets.fetched import leftovers
from node.app.consent.datasets.outdated import Derivations, stale_copies
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.coverage import awaited_version
from node.app.consent.kinds.inbox_item import InboxItem
from node.app.consent.kinds.registry import KINDS
from node.app.consent.lifecycle.overview import is_stopped_work
from node.app.daemon.applicants import not_admitted
from node.app.daemon.inbox.context import Context
from node.app.daemon.queries.membership import read_membership
from node.app.tasks.policy import awaiting_allowance
from node.app.tasks.submissions import Submissions
from node.app.text.motions import motion_text
from node.app.text.open_studies import needing_no_decision
from node.base.messages import Message
from node.core.permits import Kind, Name, gate

_NETWORK_CHANGE: Final = "A change to the network waits for your decision"


def _proposals(kind: Kind, context: Context) -> Iterator[InboxItem]:
    """A stop decides a proposal, whatever the ledger shows."""
    for item in KINDS[kind].waiting(context.shown, context.now_ms):
        if not is_stopped_work(context.shown.journal, Name(kind, item.id), is_done=False):
            yield item


def _studies(context: Context) -> Iterator[InboxItem]:
    """Only the daemon knows which studies it follows, and which are paused."""
    studies = context.read_studies()
    omitted = needing_no_decision(studies, context.shown.org)
    yield from (item for item in _proposals(Kind.STUDY, context) if item.id not in omitted)
    for study in studies:
        if study["paused"] and context.shown.org in study["owners"]:
            yield InboxItem(
                id=study["id"],
                text="A study is paused after an opt-out: {study}",
                facts={"study": study["name"]},
                title="A study is paused until you decide",
                page=f"/studies/{study['id']}",
                command=Message.of("{lepton study approve} {id}", id=study["id"][:8]),
                operation="studies.approve",
            )


def _unconfirmed(context: Context) -> Iterator[InboxItem]:
    for claim in context.status.get("unconfirmed", ()):
        item = InboxItem(
            id=claim["id"],
            text="The ledger shows consent in your name that your own records lack: {what}",
            facts={"what": claim["what"]},
            title="The ledger shows consent in your name that your own records lack",
            page=f"/permits?id={claim['id']}",
            command=Message.of("{lepton permit show} {id}", id=claim["id"][:12]),
            operation="permits.confirm",
        )
        if claim["kind"] == "automatic":
            item = replace(
                item,
                text="Your access rules don't decide for a member that has asked for data: {what}",
                title="Your access rules don't decide for a member that has asked for data",
            )
        if claim["kind"] == "member":
            item = replace(
                item,
                text="A member's keys were replaced, and wait for your confirmation: {what}",
                title="A member's keys were replaced, and wait for your confirmation",
            )
        yield item


def _outside_grants(context: Context) -> Iterator[InboxItem]:
    journal = context.shown.journal
    limit = AgreementLimit(context.shown)
    for grant in journal.permits(Kind.GRANT):
        if gate.why_ended(journal, grant.name, context.now_ms) is None and limit.is_exceeded_by(grant):
            yield InboxItem(
                id=grant.name.id,
                text="{org} has a grant for {data} outside your agreements: stop it, or confirm it as an exception",
                facts={"org": grant.orgs[0], "data": grant.data[0]},
                title="A grant is outside your agreements",
                page=f"/permits?id={grant.name.id}",
                command=Message.of("{lepton permit show} {id}", id=grant.name.id[:12]),
                operation="permits.stop",
            )


def _withheld_versions(context: Context) -> Iterator[InboxItem]:
    journal = context.shown.journal
    for grant in journal.permits(Kind.GRANT):
        if gate.why_ended(journal, grant.name, context.now_ms) is not None:
            continue
        if (number := awaited_version(context.shown, grant)) is not None:
            yield InboxItem(
                id=grant.name.id,
                text="{org} gets version {version} of {data} only if you extend its grant",
                facts={"org": grant.orgs[0], "version": str(number), "data": grant.data[0]},
                title="A version waits for your confirmation",
                page=f"/permits?id={grant.name.id}",
                command=Message.of("{lepton permit confirm} {id}", id=grant.name.id[:12]),
                operation="permits.confirm",
            )


def _motions(context: Context) -> Iterator[InboxItem]:
    org = context.shown.org
    network = read_membership(context.committed)
    if not any(member["org"] == org and member["votes"] for member in network["members"]):
        return
    for motion in network["motions"]:
        if org in motion["supporters"] or motion["run_out"]:
            continue
        yield InboxItem(
            id=motion["id"],
            text="{by} asks for your vote: {motion}",
            facts={"by": motion["opener"], "motion": motion_text(motion)},
            title=_NETWORK_CHANGE,
            page="/members#motions",
            command=Message.command("network motions"),
            operation="network.support",
        )


def _applicants(context: Context) -> Iterator[InboxItem]:
    if not context.applicants:
        return
    for applicant in not_admitted(context.applicants, read_membership(context.committed)):
        yield InboxItem(
            id=applicant.card.body.organisation_key.hex(),
            text="{org} asks to join the network",
            facts={"org": applicant.card.body.org},
            title=_NETWORK_CHANGE,
            page="/members#applicants",
            command=Message.command("network applicants"),
            operation="network.admit",
        )


def _held_results(context: Context) -> Iterator[InboxItem]:
    for task in sorted(id_.hex() for id_ in context.held_tasks):
        yield InboxItem(
            id=task,
            text="Results of task {task} wait for your review",
            facts={"task": task[:8]},
            title="A task's result waits for your decision",
            page="/resources#held",
            command=Message.of("{lepton task review} {task}", task=task[:8]),
            operation="tasks.review",
        )


def _submissions(context: Context) -> Iterator[InboxItem]:
    for id_ in Submissions(context.folder).waiting_ids():
        yield InboxItem(
            id=id_,
            text="Task {task} of a remote user waits for your approval",
            facts={"task": id_[:8]},
            title="A task waits for your approval",
            page="/resources#submissions",
            command=Message.of("{lepton task approve} {id}", id=id_[:12]),
            operation="tasks.approve",
        )


def _task_programs(context: Context) -> Iterator[InboxItem]:
    for id_, task in awaiting_allowance(context.folder, context.committed, context.shown.org):
        yield InboxItem(
            id=id_.hex(),
            text="The task {task} of {org} runs here only if you allow its program",
            facts={"task": task.terms.name, "org": task.owner},
            title="A task's program waits to be allowed",
            page=f"/tasks/{id_.hex()}",
            command=Message.of("{lepton program show} {id}", id=id_.hex()[:12]),
            operation="programs.allow_task",
        )


def _outdated(context: Context) -> Iterator[InboxItem]:
    """The derived data sets that this member can update."""
    org = context.shown.org
    copies = stale_copies(context.folder, org, context.committed)
    derivations = Derivations(context.folder, org, context.shown.journal.lineage, copies)
    for data in derivations.outdated():
        if data in copies or derivations.other_proposer(data):
            continue
        name = data.partition("/")[2]
        item = InboxItem(
            id=data,
            text="The derived data set {data} is out of date",
            facts={"data": name},
            title="A derived data set is out of date",
            # Notifications have this link, so it must not name an unregistered data set.
            page="/data#lineage",
            command=Message.of("{lepton data rebuild} {name}", name=name),
            operation="data.rebuild",
        )
        if derivations.needs_others(data):
            item = replace(
                item,
                text="{data} is out of date, and needs a new linkage or fetch",
                title="A data set needs a new linkage or fetch",
                command=Message.of("{lepton data rebuild} --relink"),
            )
        yield item


def _paused_versions(context: Context) -> Iterator[InboxItem]:
    org = context.shown.org
    for name, retired in context.read_retired().items():
        if retired.paused:
            yield InboxItem(
                id=f"{org}/{name}",
                text="An opt-out has paused versions of {data}: resume or remove them",
                facts={"data": name},
                title="An opt-out has paused versions of a data set",
                page="/data",
                command=Message.of("{lepton data resume} {name}", name=name),
                operation="data.exclude",
            )


def _erasures(context: Context) -> Iterator[InboxItem]:
    """A paused version has its own item, and erasing keeps it."""
    org = context.shown.org
    for name, retired in context.read_retired().items():
        if retired.erasable:
            yield InboxItem(
                id=f"{org}/{name}",
                text="An opt-out has retired versions of {data}, which are still in your vault: erase them",
                facts={"data": name},
                title="Retired versions wait to be erased",
                page="/data#erasures",
                command=Message.of("{lepton data erase} {name}", name=name),
                operation="data.erase",
            )


def _deletions(context: Context) -> Iterator[InboxItem]:
    due = list(leftovers(context.folder, context.shown.org, context.shown.state, context.now_ms))
    for data in sorted({leftover.source for leftover in due}):
        item = InboxItem(
            id=data,
            text="Your grant for {data} has ended: delete its rows, and the data sets that were joined from them",
            facts={"data": data},
            title="A grant has ended, and its rows wait for deletion",
            page="/data",
            command=Message.of("{lepton data remove} {data} --ended", data=data),
            operation="data.remove",
        )
        if not any(leftover.has_ended for leftover in due if leftover.source == data):
            item = replace(
                item,
                text="An opt-out has retired a version of {data} that you fetched: delete it, and its joins",
                title="A fetched version was retired, and its rows wait for deletion",
            )
        yield item


SOURCES: Final[Mapping[str, Callable[[Context], Iterable[InboxItem]]]] = {
    "unconfirmed": _unconfirmed,
    "grant": _outside_grants,
    "version": _withheld_versions,
    "join": _outdated,  # Before the approvals, which would otherwise get the old rows.
    **{declared.noun: partial(_proposals, kind) for kind, declared in KINDS.items() if declared.is_proposed},
    "study": _studies,  # Replaces the kind's own entry.
    "motion": _motions,
    "applicant": _applicants,
    "task": _submissions,
    "program": _task_programs,
    "result": _held_results,
    "opt-out": _paused_versions,
    "erasure": _erasures,
    "deletion": _deletions,
}
"""By the kind of their items, which labels the rows of `status` and the series of `lepton_approvals_pending`."""
