"""Federated statistics: asking a study's queries, waiting for them, and fetching their results."""

import asyncio
import builtins
import math
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from pydantic import TypeAdapter

from node.analytics.data.cohort_choice import choose_cohort
from node.analytics.errors import Rule
from node.analytics.reports.build import build_report
from node.analytics.spec.plan import Plan, parse_plan
from node.analytics.spec.query import Analysis, Query, version_for
from node.api.approvals import commenting
from node.api.arguments import check_reason, parse_digest
from node.api.errors import InvalidArgument, NotAccepted, QueryBlocked, QueryFailed, QueryPending
from node.api.queries import Queries
from node.api.query_requests import QueryRequest
from node.api.session import Question, Session, accepted, run_in_thread
from node.api.shapes import QuerySummary, Study
from node.api.stats_result import StatsResult
from node.api.studies import Studies
from node.api.study_choice import plan_of, short, study_to_query, why_unusable
from node.api.study_text import query_text
from node.app.jobs.queries import ask
from node.ledger.contracts import studies, training
from node.ledger.contracts.training.types import REASON_CHARACTERS_MAX
from node.operator import DaemonRefused, DaemonUnreachable, Outcome, topics
from node.operator.actor import ACTOR, caller

if TYPE_CHECKING:
    from node.api.local_stats import LocalStats

POLL_S, POLL_S_MAX = 0.1, 0.5
"""Polling slows down while a query makes no progress, because many users may be waiting."""
NOTICE_AFTER_S = 5.0
"""How long a query may wait for the same members before the caller is told their names."""
OPEN = ("waiting", "running")


class Stats(Queries):
    """Federated statistics: see docs/statistics.md. A query waits for its result.

    `study` is an id or a prefix, and defaults to the only study that this member can query. `cohort` names one of its
    cohorts, and defaults to the query's complete cases. In an exact study, `where` filters the rows. A query raises
    `QueryBlocked` if a disclosure rule stops it, and `QueryFailed` if it ends for another reason.

    Example::

        fit = await member.stats.glm("disease ~ age + sex", family="binomial")
        fit.save("fit.html")
        terms = fit.to_pandas()
    """

    def __init__(self, session: Session, wait_s: float = math.inf) -> None:
        self._session = session
        self._wait_s = wait_s

    def within(self, wait_s: float) -> "Stats":
        """Return the same queries, which raise `QueryPending` instead of waiting longer than this for a result."""
        return Stats(self._session, wait_s)

    def on_file(
        self,
        data: Path | str,
        *,
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        derive: Sequence[str] = (),
    ) -> "LocalStats":
        """Return the same queries for a local file. The arguments are those of `lepton.local_stats`."""
        # Imported lazily: loads pyarrow.
        from node.api.local_stats import LocalStats

        return LocalStats(self._session, Path(data), read_as, missing, real, derive)

    async def list(self, study: str = "") -> builtins.list[QuerySummary]:
        """List a study's most recent queries, newest first."""
        return (await Studies(self._session).get(study))["queries"]

    async def get(self, query: str) -> QuerySummary:
        """Return the state of the query with this id or prefix."""
        return await self._session.client.query(topics.QUERY, query=(await self._session.find("query", query)).hex())

    async def result(self, query: str) -> StatsResult:
        """Return the result of an earlier query, without using the quota. Waits if it is still running."""
        return await self._result((await self._session.find("query", query)).hex())

    async def approve(self, query: str, *, comment: str = "") -> Outcome:
        """Approve a query that its study does not permit automatically, after confirmation. `comment` stays local."""
        summary = await self.get(query)
        if summary["decision"]:
            notes = (f"{summary['analyst']} asks: {query_text(summary['query'])}", summary["decision"])
            self._session.confirm(Question(notes=notes, words=f"Answer query {short(summary['id'])} with your data?"))
        with commenting(comment):
            return accepted(await self._session.client.approve_query(bytes.fromhex(summary["id"])))

    async def refuse(self, query: str, why: str) -> Outcome:
        """Refuse a query that waits for this member, which ends it. All members can read `why`."""
        check_reason(why, REASON_CHARACTERS_MAX)
        id_ = await self._session.find("query", query)
        return await self._session.submit(training.CONTRACT, "refuse", training.Refuse(id_, why))

    async def cancel(self, query: str) -> Outcome:
        """End a query that this member asked. It still counts against the quota."""
        id_ = await self._session.find("query", query)
        return await self._session.submit(training.CONTRACT, "end-query", training.EndQuery(id_))

    async def _run(self, request: QueryRequest, study: str, cohort: str | None) -> StatsResult:
        details = await self._usable(study)
        plan = plan_of(details)
        query = await run_in_thread(lambda: request.query(plan))
        incomplete = {name for site in details["sites"].values() for name in site["incomplete"]}
        # In an exact study, the sites exclude the rows with missing values.
        cohort = choose_cohort(plan, query.complete_columns, incomplete if plan.disclosure == "guarded" else (), cohort)
        return await self._ask(details, plan, query.model_copy(update={"cohort": cohort}))

    async def _validate(self, model: Path | str, study: str) -> StatsResult:
        # Imported lazily: loads the learning code.
        from node.api.validation import validation_query

        if isinstance(model, Path) or str(model).endswith(".safetensors"):
            raise InvalidArgument(
                "a study validates only a model that its members trained together: give the job's id, or add --data "
                "FILE to validate this model on your own rows"
            )
        details = await self._usable(study)
        job = await self._session.client.job(await self._session.find("job", model))
        return await self._ask(details, plan_of(details), validation_query(job))

    async def _usable(self, study: str) -> Study:
        studies_, org = Studies(self._session), self._session.settings.org
        details = await studies_.get(study or study_to_query(await studies_.list(), org))
        if reason := why_unusable(details, org):
            raise InvalidArgument(reason)
        return details

    async def _ask(self, study: Study, plan: Plan, query: Query) -> StatsResult:
        version = version_for((await self._session.client.status())["protocol"])
        analysis = Analysis(plan, query, tuple(sorted(study["sites"])), version=version)
        call = await run_in_thread(lambda: ask(parse_digest(study["id"], "study"), analysis))
        id_ = (await self._session.submit(studies.CONTRACT, "ask", call)).id
        if query.kind not in study["kinds"]:
            # The account that owns the folder decides by asking. A user of the API needs an approver.
            if ACTOR.get() is None and self._session.settings.org in study["sites"]:
                try:
                    accepted(await self._session.client.approve_query(bytes.fromhex(id_)))
                except (DaemonRefused, NotAccepted) as error:
                    self._session.say(str(error))
            self._session.say(
                f"The study does not permit {query.kind} automatically. Each data owner must "
                f"run: lepton stats approve {short(id_)}"
            )
        return await self._result(id_)

    async def _result(self, id_: str) -> StatsResult:
        later = f"To get its result, run: lepton stats show {short(id_)}"
        try:
            summary = await self._wait(id_)
        except asyncio.CancelledError:
            self._session.say(f"The query continues. {later}. To end it, run: lepton stats cancel {short(id_)}")
            raise
        except DaemonUnreachable as error:
            raise DaemonUnreachable(f"{error}. The query then continues. {later}") from error
        if summary["digest"] is None:
            if summary["rule"] is not None:
                raise QueryBlocked(id_, summary["rule"], summary["advice"])
            reason = f": {summary['reason']}" if summary["reason"] else ""
            raise QueryFailed(id_, f"query {short(id_)} has no result ({summary['state']}){reason}")
        final = await self._session.client.query_result(bytes.fromhex(id_))
        if final["result"] is None:
            if final["rule"] in tuple(Rule):
                raise QueryBlocked(id_, str(final["rule"]), final["message"])
            raise QueryFailed(id_, f"query {short(id_)} has no result: {final['message']}")
        # The dashboard and the HTTP API record their own downloads.
        if caller().via == "command":
            await self._session.require_record("result-read", query=id_, study=summary["study"])
        query: Query = TypeAdapter(Query).validate_python(final["query"])
        analysis = Analysis(parse_plan(final["plan"]), query, tuple(final["sites"]))
        report = await run_in_thread(partial(build_report, final["result"], analysis, final["incomplete"]))
        return StatsResult(report, id_, page=partial(_page, self._session.folder, id_, final["state"]))

    async def _wait(self, id_: str) -> QuerySummary:
        clock = asyncio.get_running_loop().time
        progress, since, announced = None, clock(), ""
        deadline = since + self._wait_s
        while (summary := await self._session.client.query(topics.QUERY, query=id_))["state"] in OPEN:
            if clock() >= deadline:
                raise QueryPending(id_)
            if (current := (summary["round"], summary["state"], summary["awaited"])) != progress:
                progress, since = current, clock()
            elif clock() - since >= NOTICE_AFTER_S:
                peers, since = (await self._session.client.status())["peers"], clock()
                automatic = (await Studies(self._session).get(summary["study"]))["kinds"]
                notice = _waiting_for(summary, automatic, {peer["org"] for peer in peers if not peer["connected"]})
                if notice not in ("", announced):
                    self._session.say(announced := notice)
            await asyncio.sleep(min(POLL_S + (clock() - since) / 10, POLL_S_MAX))
        return summary


def _waiting_for(query: QuerySummary, automatic: Collection[str], disconnected: set[str]) -> str:
    """Daemons accept the `automatic` kinds of query without a person.

    While sums are exchanged, one offline site keeps all from reporting, so the ledger alone cannot name it.
    """
    names, offline = ", ".join(query["awaited"]), ", ".join(sorted(disconnected.intersection(query["sites"])))
    if query["state"] != "waiting":
        what = f"{names} to compute its sums"
    elif query["query"] is not None and query["query"]["kind"] not in automatic:
        what = f"{names} to approve it"
    else:
        what = f"the {'daemon' if len(query['awaited']) == 1 else 'daemons'} of {names} to respond"
    cause = offline and f" This member has no connection to {offline}."
    return names and f"Query {short(query['id'])} is waiting for {what}.{cause}"


def _page(folder: Path, id_: str, state: str) -> str:
    # Imported lazily: only HTML files need the ledger's proofs.
    from node.api.result_pages import read_result_page

    return read_result_page(folder, id_, state.encode())
