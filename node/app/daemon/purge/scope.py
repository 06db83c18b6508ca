"""Decides what a purge covers, and which running work it must wait for."""

from collections.abc import Collection, Container, Iterator
from dataclasses import dataclass
from typing import Literal

from node.app.consent.entries.approvals import has_other_terms
from node.app.consent.entries.deadlines import Deadline, stored_queries
from node.app.consent.entries.job_claims import has_foreign_files
from node.app.consent.entries.job_permits import validated_id
from node.app.consent.entries.job_slots import pinned_ids
from node.app.consent.entries.shown import Shown, id_in
from node.base.crypto import digest
from node.base.limits import SHORT_ID_DIGITS
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name
from node.core.permits.slots import FilesSlot, PinSlot
from node.edge.rpc import OperatorRefusal
from node.engine.training.short_ids import owns_files, twin_of
from node.engine.training.starts import start_digest
from node.ledger.contracts import studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.studies.store import ancestors
from node.ledger.contracts.training import JobState, JobView


@dataclass(frozen=True, slots=True)
class Scope:
    """An ended job, an ended study with its queries, or an ended task with its retries."""

    kind: Literal["job", "study", "task"]
    id: Digest
    name: str
    jobs: tuple[Digest, ...]
    """The job, the queries or the tasks."""
    versions: tuple[Digest, ...] = ()
    """The study, and its earlier versions."""
    successor: Digest | None = None
    """The study's last version that took effect, which is not covered."""
    models: frozenset[Digest] = frozenset()
    """The job's models, of all rounds."""

    @property
    def fingerprint(self) -> str:
        """Changes if the scope gains a version, a query or a model."""
        return digest("lepton/purge/scope", *sorted({*self.jobs, *self.versions, *self.models})).hex()


def scope_of(shown: Shown, id_: Digest, now_ms: int) -> Scope:
    """Raises `OperatorRefusal` unless the id is that of an ended job or study."""
    if (study := studies.study(view(shown.state, studies.CONTRACT), id_)) is not None:
        return _study_scope(shown, study, now_ms)
    job = training.job(view(shown.state, training.CONTRACT), id_)
    if job is None:
        raise OperatorRefusal(f"there is no job or study {id_.hex()}")
    if job.study is not None:
        raise OperatorRefusal(
            Message.of(
                "{id} is a query, which is purged with its study. Run: {lepton purge} {study}",
                id=_short(id_),
                study=_short(job.study),
            )
        )
    if _is_open(job):
        raise OperatorRefusal(
            Message.of(
                "job {id} has not ended. Wait for that, or ask {proposer} to run: {command} {id}",
                id=_short(id_),
                proposer=job.proposer,
                command=Message.command("job stop" if job.active else "job withdraw"),
            )
        )
    rounds = training.training_rounds(view(shown.state, training.CONTRACT), id_)
    models = frozenset(record.model for record in rounds if record.model is not None)
    return Scope("job", id_, job.name, (id_,), models=models)


def expired_scope(journal: Journal, deadline: Deadline) -> Scope:
    """The job, or the one version of the study, from the journal alone. Its `models` are unknown."""
    if not deadline.is_study:
        return Scope("job", deadline.id, deadline.name, (deadline.id,))
    name = Name.of(Kind.STUDY, deadline.id)
    ids = dict.fromkeys([*stored_queries(journal, deadline.id), *pinned_ids(journal, name)])
    queries = tuple(id_ for id_ in ids if not _is_other_work(journal, id_, {name}))
    return Scope("study", deadline.id, deadline.name, queries, (deadline.id,))


def expired_stems(journal: Journal, scope: Scope) -> dict[Digest, list[str]]:
    """Like `stems_of`. Work with a date is never imported, so the journal has all claims to its short id."""
    stems: dict[Digest, list[str]] = {id_: [] for id_ in scope.versions}
    for id_ in scope.jobs:
        stems[id_] = [id_.hex()] if has_foreign_files(journal, id_) else [id_.hex(), _short(id_)]
    return stems


def stems_of(shown: Shown, scope: Scope, on_disk: Container[str]) -> dict[Digest, list[str]]:
    """For each id, how the names of its files begin. `on_disk` has the stems of all stored files."""
    stems: dict[Digest, list[str]] = {id_: [] for id_ in scope.versions}
    for id_ in scope.jobs:
        stems[id_] = [id_.hex()]
        if _owns_short_id(shown, id_, on_disk):
            stems[id_].append(_short(id_))
    return stems


def users_of(shown: Shown, scope: Scope) -> Iterator[str]:
    """The open work that needs the scope's files. Other members cannot add any without this member's consent."""
    jobs = view(shown.state, training.CONTRACT)
    for query in training.open_queries(jobs):
        has_approved = any(approval.org == shown.org for approval in query.approvals)
        if query.study in scope.versions and owns_files(shown.org, query):
            yield Message.of("query {id}, which has not ended", id=_short(query.id))
        elif has_approved and validated_id(query) == scope.id:
            yield Message.of("query {id}, which validates the model", id=_short(query.id))
    if scope.kind == "study":
        return
    permits = [permit for permit in shown.journal.unfinished() if permit.name.kind in (Kind.JOB, Kind.PROPOSAL)]
    for id_ in dict.fromkeys(id_in(permit.name.subject) for permit in permits):
        other = training.job(jobs, id_)
        if other is not None and _is_open(other) and start_digest(other) in scope.models:
            yield Message.of("job {id}, which continues from the model", id=_short(id_))


def _study_scope(shown: Shown, study: StudyView, now_ms: int) -> Scope:
    if not _has_ended(study, now_ms):
        raise OperatorRefusal(
            Message.of(
                "study {id} has not ended on the ledger. Wait for a block after it has expired, or end it for everyone "
                "as a data owner: {lepton study withdraw} {id}",
                id=_short(study.id),
            )
        )
    replaced = list(_replaced_versions(shown, study, now_ms))
    if any(has_other_terms(shown.journal, version) for version in (study, *replaced)):
        # The terms name the earlier version, so forged ones could add a study that nobody has asked to purge.
        raise OperatorRefusal(
            Message.of(
                "the ledger's terms of study {id} or of an earlier version differ from those that this member has "
                "approved, so nothing was deleted. Run: {lepton doctor}",
                id=_short(study.id),
            )
        )
    versions = [version.id for version in (study, *replaced)]
    queries = _queries_of(shown, versions)
    return Scope("study", study.id, study.terms.name, queries, tuple(versions), _last_successor(shown, study))


def _last_successor(shown: Shown, study: StudyView) -> Digest | None:
    successor, seen = study.successor, {study.id}
    while successor is not None and successor not in seen:
        seen.add(successor)
        later = studies.study(view(shown.state, studies.CONTRACT), successor)
        if later is None or later.successor is None:
            break
        successor = later.successor
    return successor


def _replaced_versions(shown: Shown, study: StudyView, now_ms: int) -> Iterator[StudyView]:
    """An amendment that never took effect has replaced nothing."""
    if len(study.approvals) < len(study.terms.owners):
        return
    entries = view(shown.state, studies.CONTRACT)
    for id_ in ancestors(entries, study.terms):
        earlier = studies.study(entries, id_)
        if earlier is not None and _has_ended(earlier, now_ms):
            yield earlier


def _queries_of(shown: Shown, versions: Collection[Digest]) -> tuple[Digest, ...]:
    """The journal adds those that this member has answered, in case the ledger hides any."""
    ids: list[Digest] = []
    for version in versions:
        listed = map(id_in, view(shown.state, studies.CONTRACT).listed(f"queries-{version.hex()}", None))
        ids += (id_ for id_ in listed if _is_query_of(shown, id_, version))
        ids += pinned_ids(shown.journal, Name.of(Kind.STUDY, version))
    permits = {Name.of(Kind.STUDY, version) for version in versions}
    return tuple(id_ for id_ in dict.fromkeys(ids) if not _is_other_work(shown.journal, id_, permits))


def _is_query_of(shown: Shown, id_: Digest, version: Digest) -> bool:
    """An analyst has no pin, but has claimed the files of each result for the query's terms."""
    query = training.job(view(shown.state, training.CONTRACT), id_)
    return query is not None and query.study == version and not has_other_terms(shown.journal, query)


def _is_other_work(journal: Journal, id_: Digest, permits: Container[Name]) -> bool:
    """A forged list could name a job, or another study's query, that nobody has asked to purge."""
    if journal.last(Name.of(Kind.JOB, id_)) is not None:
        return True
    pin = journal.release(PinSlot(id_).key)
    return pin is not None and pin.permit not in permits


def _owns_short_id(shown: Shown, id_: Digest, on_disk: Container[str]) -> bool:
    """Two jobs can share a short id. The journal says whose files it names, except for imported jobs."""
    journal = shown.journal
    if has_foreign_files(journal, id_):
        return False
    if journal.release(PinSlot(id_).key) or journal.release(FilesSlot(id_).key) or journal.last(Name.of(Kind.JOB, id_)):
        return True
    if _short(id_) not in on_disk:
        return False
    job = training.job(view(shown.state, training.CONTRACT), id_)
    return job is not None and (owns_files(shown.org, job) or twin_of(shown.state, id_) is None)


def _has_ended(study: StudyView, now_ms: int) -> bool:
    return study.state not in (StudyState.PROPOSED, StudyState.ACTIVE) or study.is_expired(now_ms)


def _is_open(job: JobView) -> bool:
    return job.active or job.state is JobState.PROPOSED


def _short(id_: Digest) -> str:
    return id_.hex()[:SHORT_ID_DIGITS]
