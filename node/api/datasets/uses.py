"""Finds the open jobs, studies, tasks and linkages that use a version of a data set. Works without the daemon."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from node.app.consent.entries import linkages
from node.app.consent.entries.task_versions import versions_read
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.app.daemon.queries.grants import read_grants
from node.app.folder.selections import fingerprint_of
from node.app.folder.settings import Folder
from node.app.text.words import word
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.edge.vault import Version
from node.ledger.contracts import studies, tasks, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState
from node.ledger.contracts.training import JobState


@dataclass(frozen=True, slots=True)
class Use:
    """A use that ends with the data."""

    name: str
    effect: str
    withdrawal: Withdrawal | None = None
    """What tells the other members not to wait for this one."""
    pause: str = ""
    """The effect of an exclusion of persons, if that is another."""


def uses_of(state: StateReader, org: OrgId, folder: Folder, data: str, root: Digest) -> Iterator[Use]:
    """The uses of the version of `owner/name` with this fingerprint."""
    jobs = view(state, training.CONTRACT)
    for job in filter(None, (training.job(jobs, id_) for id_ in training.job_ids_beginning(jobs, ""))):
        is_read = any(own.org == org and _data_of(folder, job.id, own.data) == root for own in job.approvals)
        name = _named("job", job.id, job.name)
        if is_read and job.state is JobState.PROPOSED:
            refusal = Withdrawal(training.CONTRACT, "refuse", encode(training.Refuse(job.id, "")))
            yield Use(name, Message.of("This member refuses {name}, which ends it.", name=name), refusal)
        elif is_read and job.active and not job.is_left_out(org):
            leave = Withdrawal(training.CONTRACT, "leave", encode(training.Leave(job.id, "")))
            yield Use(
                name,
                Message.of("This member leaves {name}. Its earlier updates remain in the model.", name=name),
                leave,
            )
    for study in studies.studies_of(view(state, studies.CONTRACT), org):
        approval = study.approval_of(org)
        if study.state in (StudyState.PROPOSED, StudyState.ACTIVE) and approval is not None:
            name = _named("study", study.id, study.terms.name)
            pause = Message.of(
                "This pauses {name} until an approver runs: {lepton study approve} {id}",
                name=name,
                id=study.id.hex()[:8],
            )
            if _data_of(folder, study.id, approval.data) == root:
                yield Use(name, Message.of("This member answers no more queries in {name}.", name=name), pause=pause)
    book = view(state, tasks.NAME)
    for id_ in tasks.active(book):
        task = tasks.task(book, id_)
        if task is not None and root in versions_read(state, task, data):
            name = _named("task", id_, task.terms.name)
            yield Use(name, Message.of("This member runs and releases nothing more for {name}.", name=name))
    for permit in linkages.unfinished(journal_of(folder).read()):
        if linkages.choices_of(permit).source.root == root:
            short = permit.name.id[:8]
            effect = Message.of("This blocks linkage {id} until you run: {lepton linkage approve} {id}", id=short)
            yield Use(f"linkage {short}", effect)


def _named(kind: str, id_: Digest, name: str) -> str:
    return Message(word(kind), f" {id_.hex()[:8]} ({name})")


def _data_of(folder: Folder, id_: Digest, approved: Digest) -> Digest:
    """After a resumption or a repeated approval, the data has another fingerprint than the ledger says."""
    if (selection := read_selection(folder, id_, approved)) is None:
        return approved
    return fingerprint_of(selection) or approved


def remaining_uses(
    state: StateReader, org: OrgId, folder: Folder, deleted: Version, stored: Sequence[Version]
) -> Iterator[str]:
    """Notes on what deleting one of the `stored` versions does not end: the others, and the grants of the data set."""
    for other in (version for version in stored if version.number != deleted.number):
        users = Message(", ").join(use.name for use in uses_of(state, org, folder, other.data, other.root))
        in_use = Message.of(", in use by {users}", users=users) if users else ""
        yield Message.of(
            "version {number} stays in your vault{in_use}. To delete it too, run: {lepton data remove} {data} "
            "--version {number}",
            number=other.number,
            in_use=in_use,
            data=shlex.quote(other.data),
        )
    for grant in read_grants(state, org):
        if grant["data"] == deleted.data and grant["state"] in ("granted", "blocked") and grant["recipient"] != org:
            is_request = grant["operation"] != "any"
            command = (
                f"revoke {grant['id'][:8]} --why REASON"
                if is_request
                else f"unauthorize {deleted.name} --to {grant['recipient']}"
            )
            yield Message.finding(
                "fetched-data-remains",
                "{recipient} can go on using anything that it has fetched, also in running jobs and studies. To end "
                "its grant, run: {lepton data} {command}",
                recipient=grant["recipient"],
                command=command,
            )
