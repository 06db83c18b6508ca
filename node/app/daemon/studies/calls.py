"""The operator's calls and topics for studies and queries."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from typing import Final

from node.analytics.errors import AnalyticsError
from node.app.consent.entries.ids import resolve_id
from node.app.consent.entries.open_queries import is_awaited
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.sign_off import AwaitsSecond, SignOff
from node.app.daemon.queries import Query
from node.app.daemon.studies.agent import DATA_UNUSABLE, QueryAgent
from node.app.daemon.studies.approval import StudyApprovals
from node.app.daemon.studies.data import UNSCORED, StudyData
from node.app.daemon.studies.documents import plan_fields, query_result, query_summary, study_summary
from node.app.daemon.studies.refreshing import RefreshAgent
from node.app.daemon.studies.resuming import Resumptions
from node.app.folder.first_approvals import Decision
from node.app.text.words import word
from node.base.codec import encode
from node.base.messages import Message, has_code
from node.base.ml.ports import LearnerError
from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId
from node.edge.rpc import LISTED_MAX, OperatorRefusal, Outcome, StudyOptions, topics
from node.edge.rpc.study_shapes import QueryResult, QuerySummary, Study, StudyReview, StudySummary
from node.engine.training.algorithms.statistics import study_of
from node.engine.training.results import Results
from node.ledger.contracts import studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import JobState, JobView
from node.ledger.system import head, later_ms

OTHER_RESULT: Final = Message.of(
    "the ledger shows a result that this member has not computed. If it was restored from a backup that was made "
    "during the query, ask again. Otherwise a quorum may have forged the ledger's state: compare your ledger with "
    "those of members that you trust"
)


@dataclass(frozen=True, slots=True)
class StudyCalls:
    """Implements `StudyBackend`. Methods raise `OperatorRefusal`."""

    org: OrgId
    state: StateReader
    clock: Clock
    approvals: StudyApprovals
    resumptions: Resumptions
    data: StudyData
    agent: QueryAgent
    refreshes: RefreshAgent
    results: Results
    sign_off: SignOff
    approving: Callable[[JobView | StudyView], AbstractContextManager[None]]
    """`DecisionGate.approving`."""
    submit: Callable[[bytes, str, str, bytes], Awaitable[Outcome]]
    """`DecisionGate.submit_approved`."""
    with_stop: Callable[[StudySummary], StudySummary]
    with_query_stop: Callable[[QuerySummary], QuerySummary]
    read_options: Callable[[StateReader, str], dict[str, str]]
    awaited: Callable[[JobView], tuple[OrgId, ...]]
    """`TrainingEngine.awaited`."""
    purge_notes: Callable[[Digest], list[str]]
    """`Purger.notes`."""

    def topics(self) -> Mapping[str, Query]:
        """The topics whose documents depend on this member."""
        return {
            **topics.STUDIES.bind(self._read_studies),
            **topics.STUDY.bind(self._read_study),
            **topics.STUDY_OPTIONS.bind(self.read_options),
            **topics.QUERY.bind(self._read_query),
        }

    async def review(self, study: bytes, options: StudyOptions) -> StudyReview:
        found = self._study(study.hex())
        await self._begin_review(found, options)
        try:
            if self.data.is_paused(found):
                return await self.resumptions.run(found, options, None)
            return await self.approvals.review(found, options)
        finally:
            self.agent.wake()

    async def approve(self, study: bytes, options: StudyOptions) -> Outcome:
        found = self._study(study.hex())
        with self.approving(found):
            return await self._approve(found, options)

    async def _approve(self, found: StudyView, options: StudyOptions) -> Outcome:
        await self._begin_review(found, options)
        try:
            if self.data.is_paused(found):
                review = await self.resumptions.run(found, options, self.sign_off)
                return Outcome(b"", True, head(self.state).height, True, "", "", tuple(review["notes"]))
            added, approve, notes = await self.approvals.prepare(found, options, self.sign_off)
        except AwaitsSecond as first:
            return first.outcome
        finally:
            self.agent.wake()
        if found.approval_of(self.org) is not None:
            self.data.errors.pop(found.id, None)
            return Outcome(b"", True, head(self.state).height, True, "", "", notes)
        if added.levels:
            outcome = await self.submit(found.id, studies.CONTRACT, "add-levels", encode(added))
            if not outcome.accepted:
                return outcome
        return replace(await self.submit(found.id, studies.CONTRACT, "approve", encode(approve)), notes=notes)

    async def _begin_review(self, study: StudyView, options: StudyOptions) -> None:
        data_set, _, _version = options.data_set.partition("@")
        await asyncio.to_thread(self.sign_off.begin_review, "study", study.id.hex(), data_set or options.data)

    async def approve_query(self, query: bytes) -> Outcome:
        study, job = self._query(query.hex())
        with self.approving(job):
            return await self._approve_query(study, job)

    async def _approve_query(self, study: StudyView, job: JobView) -> Outcome:
        if not is_awaited(job, self.org):
            state = query_summary(self.state, study, job, self.org)["state"]
            raise OperatorRefusal(
                Message.of("the query does not wait for this member's approval; it is {state}", state=word(state))
            )
        self.sign_off.require_not_proposer(job.id.hex())
        if (why := await self.agent.why_refused(study, job)) is not None:
            cause = self.data.errors.get(study.id, why) if why == DATA_UNUSABLE else why
            raise OperatorRefusal(Message.of("cannot approve the query: {error}", error=cause))
        title = titled("query", job.id, f"{job.name} in {study.terms.name}")
        asked = json.dumps(query_summary(self.state, study, job, self.org)["query"], ensure_ascii=False)
        terms = (("asked by", job.proposer), ("query", asked))
        try:
            self.sign_off.require(Decision(kind="query", subject=job.id.hex(), title=title, terms=terms))
            self.agent.gate.permit_query(job)
            method, payload = await self.agent.approvals.call(study, job)
        except AwaitsSecond as first:
            return first.outcome
        except LearnerError as error:
            raise OperatorRefusal(Message.of("cannot approve the query: {error}", error=error)) from error
        except OSError as error:
            raise OperatorRefusal(
                Message.of("cannot store this member's permit or key for the query: {error}", error=error)
            ) from error
        return await self.submit(job.id, training.CONTRACT, method, payload)

    async def result(self, query: bytes) -> QueryResult:
        study, job = self._query(query.hex())
        if self.org not in (readers := sorted({job.proposer, *job.terms.participants})):
            raise OperatorRefusal(
                Message.of(
                    "only the query's analyst and data owners get its result: {members}", members=", ".join(readers)
                )
            )
        if job.state is not JobState.DONE or job.model is None:
            state = query_summary(self.state, study, job, self.org)["state"]
            raise OperatorRefusal(
                Message.of("the query has no result: it is {state}", state=word(state))
                + (f" ({job.reason})" if job.reason else "")
            )
        if self.purge_notes(job.id):
            raise OperatorRefusal(
                Message.of("this member has purged the query's study, and does not fetch its results again")
            )
        try:
            if self.agent.gate.contradicts_result(job, job.model):
                raise OperatorRefusal(OTHER_RESULT)
            path = self.results.result_path(job) or await self.results.restore(job, job.training_round, job.model)
            return query_result(study, job, await asyncio.to_thread(path.read_bytes))
        except LearnerError as error:
            raise OperatorRefusal(
                Message.of(
                    "cannot fetch the query's result from any data owner ({participants}). When one is online, run: "
                    "{lepton stats show} {job}\nCause: {error}",
                    participants=", ".join(job.terms.participants),
                    job=job.id.hex()[:16],
                    error=error,
                )
            ) from error
        except (AnalyticsError, OSError) as error:
            raise OperatorRefusal(Message.of("cannot read the query's result: {error}", error=error)) from error

    def _read_studies(self, state: StateReader) -> list[StudySummary]:
        newest = studies.newest_studies(view(state, studies.CONTRACT), LISTED_MAX)
        return [self._summary(study) for study in newest]

    def _read_study(self, state: StateReader, study: str, count: int = LISTED_MAX) -> Study:
        """A study with its `count` newest queries."""
        found = self._study(study)
        queries = studies.queries(view(state, studies.CONTRACT), found.id, count)
        return {
            **self._summary(found),
            "plan": plan_fields(found),
            "queries": [self._query_summary(state, found, query) for query in queries],
            "notes": [*self.refreshes.notes(found), *self._notes(found), *self.purge_notes(found.id)],
            "allow_without": list(found.allow_without),
            "comparisons": self.approvals.comparisons(found),
            "omitted": self.approvals.omitted(found),
            "changes_only_data": self.approvals.changes_only_data(found),
        }

    def _summary(self, study: StudyView) -> StudySummary:
        summary = study_summary(self.state, study, self._now_ms())
        summary["paused"] = self.data.is_paused(study)
        summary["following"] = self.refreshes.is_following(study)
        return self.with_stop(summary)

    def _read_query(self, state: StateReader, query: str) -> QuerySummary:
        return self._query_summary(state, *self._query(query))

    def _query_summary(self, state: StateReader, study: StudyView, query: JobView) -> QuerySummary:
        summary = query_summary(state, study, query, self.org)
        if query.active and query.chained:
            summary["awaited"] = list(self.awaited(query))
        return self.with_query_stop(summary)

    def _notes(self, study: StudyView) -> list[str]:
        if self.org not in study.terms.owners:
            return []
        why = self.data.why_not(study) or self.data.errors.get(study.id)
        is_open = study.state in (StudyState.PROPOSED, StudyState.ACTIVE)
        subject = Message.of("this member cannot answer queries:")
        if why and has_code(why, UNSCORED):
            subject = Message.of("this member")
        notes: list[str] = [Message(subject, " ", why)] if why and is_open else []
        if self.data.is_paused(study):
            return [
                Message.note(
                    "study-awaits-resumption",
                    "paused, because persons were excluded; to resume: {lepton study approve} {id}",
                    id=study.id.hex()[:8],
                )
            ]
        if study.approval_of(self.org) is None:
            return notes
        try:
            warnings = self.data.layout_warnings.get(study.id, ())
            return list(dict.fromkeys([*notes, *warnings, *self.data.choices(study).notes]))
        except (AnalyticsError, OSError) as error:
            return notes or [str(error)]

    def _study(self, begin: str) -> StudyView:
        id_ = resolve_id(self.state, "study", begin, Message.command("study list"))
        study = studies.study(view(self.state, studies.CONTRACT), id_)
        assert study is not None
        return study

    def _query(self, begin: str) -> tuple[StudyView, JobView]:
        id_ = resolve_id(self.state, "query", begin, Message.command("study show"))
        query = training.job(view(self.state, training.CONTRACT), id_)
        assert query is not None
        return study_of(self.state, query), query

    def _now_ms(self) -> int:
        return later_ms(self.state, self.clock.now().wall_ms)
