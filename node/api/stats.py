"""Federated statistics: asking a study's queries, waiting for them, and fetching their results."""

import asyncio
import builtins
import math
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from pydantic import TypeAdapter

from node.analytics.errors import AnalyticsError, Rule
from node.analytics.private.support import check_kind
from node.analytics.reports.build import build_report
from node.analytics.reports.private.envelope import with_remaining
from node.analytics.spec.exact_features import check_guarded_protocol, readable_query
from node.analytics.spec.plan import Plan, parse_plan
from node.analytics.spec.query import Analysis, Query
from node.analytics.spec.regression import check_hc_protocol
from node.analytics.spec.survival import KaplanMeier
from node.api.arguments import check_reason, parse_digest
from node.api.errors import InvalidArgument, NotAccepted, QueryBlocked, QueryFailed, QueryPending
from node.api.oversight.comments import commenting
from node.api.queries import Queries
from node.api.repetitions import Repetition, Repetitions, cohort_for, repeated_query, repetitions, with_current_fits
from node.api.rerunning import DEFAULT_FORMATS, Rerun, confirm_cost, repeat_all, require_output, save_all
from node.api.session import Progress, Question, Session, accepted, no_progress, run_in_thread
from node.api.shapes import QuerySummary, Study
from node.api.statistics.cohort_advice import with_cohort_advice
from node.api.statistics.forecast import forecast_report
from node.api.statistics.query_requests import QueryRequest, columns
from node.api.statistics.site_advice import with_site_advice
from node.api.statistics.spending import DISPLAY_FIELDS, Paid, Spending, find_paid, why_spend_needed, why_unaffordable
from node.api.stats_result import StatsResult, with_versions
from node.api.studies import Studies
from node.api.study.choice import naming_study, newest_version, plan_of, short, study_to_query, why_unusable
from node.app.text.member_lists import offline_members, some_of
from node.app.text.query_text import query_text
from node.base.extras import optional_imports
from node.base.messages import Message
from node.base.ml.accounting import epsilon_of
from node.edge.rpc import DaemonRefused, DaemonUnreachable, Outcome, topics
from node.edge.rpc.actor import ACTOR, caller
from node.ledger.contracts import studies, training
from node.ledger.contracts.training.types import REASON_CHARACTERS_MAX

with optional_imports("numpy"):
    from node.app.jobs.queries import ask

if TYPE_CHECKING:
    from node.api.statistics.local_stats import LocalStats

POLL_S, POLL_S_MAX = 0.1, 0.5
"""Polling slows down while a query makes no progress, because many users may be waiting."""
NOTICE_AFTER_S = 5.0
"""How long a query may wait for the same members before the caller is told their names."""
OPEN = ("waiting", "running")
_OTHER_DISPLAY = Message.of(
    "An HTML file and `{lepton stats show}` have the {--at} and {--tests} with which this query was paid for."
)


class Stats(Queries):
    """Federated statistics: see docs/statistics.md. A query waits for its result.

    `study` is an id or a prefix, and defaults to the only study that this member can query. `cohort` names one of its
    cohorts, and defaults to the query's complete cases. Unless it is guarded, `where` filters the rows. A query raises
    `QueryBlocked` if a disclosure rule stops it, and `QueryFailed` if it ends for another reason.

    In a private study, `spend` is the share of its budget that a query pays, such as `"30%"`, and `dry_run` returns
    its cost and expected noise. A repeated query returns its earlier result for free, unless you pass `again`.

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
        accept: Sequence[str] = (),
    ) -> "LocalStats":
        """Return the same queries for a local file. The arguments are those of `lepton.local_stats`."""
        # Imported lazily: loads pyarrow.
        from node.api.statistics.local_stats import LocalStats

        return LocalStats(self._session, Path(data), read_as, missing, real, derive, accept)

    async def list(self, study: str = "") -> builtins.list[QuerySummary]:
        """List a study's most recent queries, newest first."""
        return (await Studies(self._session).get(study))["queries"]

    async def get(self, query: str) -> QuerySummary:
        """Return the state of the query with this id or prefix."""
        return await self._session.client.query(topics.QUERY, query=(await self._session.find("query", query)).hex())

    async def result(self, query: str, *, at: Sequence[float] = ()) -> StatsResult:
        """Return the result of an earlier query, for free. Waits if it is still running.

        `at` states the finished survival curves of a private study at other times.
        """
        id_ = (await self._session.find("query", query)).hex()
        if not len(at):
            return await self._result(id_)
        summary = await self.get(id_)
        fields = summary["query"] or {}
        if (fields.get("kind"), summary["state"]) != ("km", "done") or not summary["cost"]:
            raise InvalidArgument("`at` needs finished survival curves of a private study; otherwise ask `km` again")
        request = QueryRequest(lambda _: KaplanMeier.model_validate(fields | {"at": tuple(at)}), columns())
        moved = request.query(plan_of(await Studies(self._session).get(summary["study"])))
        return await self._result(id_, moved.model_dump(include={"at"}))

    async def rerun(
        self,
        study: str = "",
        *,
        previous: str = "",
        out: Path | str | None = None,
        formats: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> builtins.list[Rerun]:
        """Repeat the previous version's successful queries in the current one. See docs/monthly.md.

        A private study first asks to confirm the cost. A query that fails has an `error` instead of a `result`.

        Args:
            study: The id of any version of the study, or a prefix.
            previous: The id of the earlier version to repeat. Defaults to the last one with a successful query.
            out: A new or empty folder in which to save the results.
            formats: The suffixes that `StatsResult.save` takes, without dots. Defaults to `html` and `csv`.
            progress: Called with the number of finished queries and their total.
        """
        formats = ([formats] if isinstance(formats, str) else formats) or DEFAULT_FORMATS
        planned = await self.repetitions(study, previous=previous)
        if out is not None:
            await run_in_thread(partial(require_output, Path(out), formats))
        for warning in planned["warnings"]:
            self._session.say(warning)
        confirm_cost(self._session, planned)

        async def get_result(each: Repetition) -> StatsResult:
            if each["repeated_as"]:
                return await self.result(each["repeated_as"])
            return await self.repeat(each["query"], study=planned["study"])

        reruns = await repeat_all(planned, get_result, progress)
        return reruns if out is None else await save_all(planned, reruns, Path(out), formats)

    async def repetitions(self, study: str = "", *, previous: str = "") -> Repetitions:
        """Return what `rerun` would ask and spend. Raises `InvalidArgument` while a new version awaits approval."""
        studies_, org = Studies(self._session), self._session.settings.org
        newest = await newest_version(await studies_.get(study), await studies_.list(), org, self._without_queries)
        current = earlier = await self._with_queries(newest["id"])
        if current["state"] != "active" or org not in current["analysts"]:
            raise InvalidArgument(why_unusable(current, org))
        while earlier["amends"] is not None:
            earlier = await self._with_queries(earlier["amends"])
            has_results = any(each["state"] == "done" for each in earlier["queries"])
            if has_results and earlier["id"].startswith(previous.lower()):
                return await run_in_thread(partial(repetitions, current, earlier, org))
        raise InvalidArgument(
            Message.of(
                "study {study} has no earlier version{named} with a successful query; ask some with `{lepton stats}`, "
                "and repeat them after the next refresh or amendment",
                named=previous and f" {previous}",
                study=short(current["id"]),
            )
        )

    async def repeat(self, query: str, *, study: str = "") -> StatsResult:
        """Ask an earlier query again, in `study`. In a private study, it pays the same cost again."""
        earlier, current = await self.get(query), await self._usable(study)
        previous = await self._without_queries(earlier["study"])
        repeated = await run_in_thread(partial(repeated_query, earlier, previous, current))
        if repeated.fits:
            versions = await self._with_queries(previous["id"]), await self._with_queries(current["id"])
            repeated = await run_in_thread(partial(with_current_fits, repeated, *versions, self._session.settings.org))
        if current["privacy"] is not None:
            return await self._pay(await self._with_queries(current["id"]), repeated)
        return await self._ask(current, plan_of(current), repeated)

    async def approve(self, query: str, *, comment: str = "") -> Outcome:
        """Approve a query that its study does not permit automatically, after confirmation. `comment` stays local."""
        summary = await self.get(query)
        asked = Message.of("{analyst} asks: {query}", analyst=summary["analyst"], query=query_text(summary["query"]))
        notes = [asked, summary["decision"]]
        if summary.get("cost"):
            template = "It is charged ε = {epsilon:.3g} at δ = 1e-05. Refusing refunds that."
            notes.append(Message.of(template, epsilon=epsilon_of(summary["cost"])))
        # Ask even if no decision seems to be needed, because the ledger can need one a moment later.
        words = Message.of("Answer query {id} with your data?", id=short(summary["id"]))
        self._session.confirm(Question(notes=tuple(filter(None, notes)), words=words))
        with commenting(comment):
            return accepted(await self._session.client.approve_query(bytes.fromhex(summary["id"])))

    async def refuse(self, query: str, why: str) -> Outcome:
        """Refuse a query that waits for this member, which ends it. All members can read `why`."""
        check_reason(why, REASON_CHARACTERS_MAX)
        id_ = await self._session.find("query", query)
        return await self._session.submit(training.CONTRACT, "refuse", training.Refuse(id_, why))

    async def cancel(self, query: str) -> Outcome:
        """End a query that this member asked. It still counts against the quota, and may have spent its cost."""
        id_ = await self._session.find("query", query)
        return await self._session.submit(training.CONTRACT, "end-query", training.EndQuery(id_))

    async def _run(self, request: QueryRequest, study: str, cohort: str | None, spending: Spending) -> StatsResult:
        details = await self._usable(study)
        try:
            return await self._run_in(details, request, cohort, spending)
        except (AnalyticsError, InvalidArgument) as error:
            error.args = (await naming_study(self._session, str(error), details["id"]),)
            raise

    async def _run_in(
        self, details: Study, request: QueryRequest, cohort: str | None, spending: Spending
    ) -> StatsResult:
        plan = plan_of(details)
        if plan.disclosure != "private":
            spending.reject(f"study {short(details['id'])} is {plan.disclosure}")
        query = await run_in_thread(lambda: request.query(plan))
        if plan.disclosure == "guarded" and (query.where or query.computed_columns):
            # Imported lazily: loads pyarrow.
            from node.api.statistics.needed_amendment import require_approved

            incomplete = {name for site in details["sites"].values() for name in site["incomplete"]}
            analysis = Analysis(plan, query, tuple(sorted(details["sites"])))
            await run_in_thread(lambda: require_approved(analysis, cohort, incomplete))
        query = query.model_copy(update={"cohort": cohort_for(details, query, cohort)})
        if plan.disclosure == "private":
            return await self._run_private(details, plan, query, spending)
        return await self._ask(details, plan, query)

    async def _run_private(self, study: Study, plan: Plan, query: Query, spending: Spending) -> StatsResult:
        query = query.model_copy(update={"cost": 1 if spending.spend is None else spending.cost(plan)})
        analysis = Analysis(plan, query, tuple(sorted(study["sites"])))
        # Why a query is impossible comes before what it would cost.
        await run_in_thread(lambda: ask(parse_digest(study["id"], "study"), analysis))
        if spending.spend is None:
            raise InvalidArgument(why_spend_needed(study))
        versions, org = await self._versions(study), self._session.settings.org
        paid = None if spending.again else find_paid(versions, query, spending, org)
        why = paid and paid.why_unusable(study, query)
        if spending.dry_run:
            return StatsResult(await run_in_thread(partial(forecast_report, analysis, study, None if why else paid)))
        if why:
            raise InvalidArgument(Message.error("already-paid", "{reason}. To pay again, add {--again}", reason=why))
        if paid:
            return await self._show_paid(paid, study, query)
        return await self._pay(versions[0], query)

    async def _pay(self, study: Study, query: Query) -> StatsResult:
        """`study` must have all its queries."""
        if why := why_unaffordable(study, query.cost):
            raise InvalidArgument(why)
        fields, org = query.model_dump(mode="json"), self._session.settings.org
        repeats = sum(each["query"] == fields and each["analyst"] == org for each in study["queries"])
        return await self._ask(study, plan_of(study), query, repeats)

    async def _versions(self, study: Study) -> builtins.list[Study]:
        """The study and those that it amends, newest first, with all their queries."""
        versions: builtins.list[Study] = []
        id_: str | None = study["id"]
        while id_ is not None:
            versions.append(await self._with_queries(id_))
            id_ = versions[-1]["amends"]
        return versions

    async def _show_paid(self, paid: Paid, study: Study, query: Query) -> StatsResult:
        id_, when = paid.query["id"], "" if paid.study["id"] == study["id"] else ", before the study was amended"
        self._session.say(
            Message.note(
                "result-reused",
                "Nothing was spent: query {query} has paid for this result{when}. To pay for a new one, add {--again}.",
                query=short(id_),
                when=when,
            )
        )
        return await self._result(id_, query.model_dump(include=set(DISPLAY_FIELDS)))

    async def _validate(self, model: Path | str, study: str) -> StatsResult:
        # Imported lazily: loads the learning code.
        from node.api.training.validation import validation_query

        if isinstance(model, Path) or str(model).endswith(".safetensors"):
            raise InvalidArgument(
                "a study validates only a model that its members trained together: give the job's id, or add --data "
                "FILE to validate this model on your own rows"
            )
        details = await self._usable(study)
        if plan_of(details).disclosure == "private":
            check_kind("validate")
        job = await self._session.client.job(await self._session.find("job", model))
        return await self._ask(details, plan_of(details), validation_query(job))

    async def _usable(self, study: str) -> Study:
        studies_, org = Studies(self._session), self._session.settings.org
        id_ = await self._session.find("study", study or study_to_query(await studies_.list(), org))
        details = await self._without_queries(id_.hex())
        # A refresh keeps the terms, so a script can keep its id.
        while details["superseded_by"] is not None:
            successor = await self._without_queries(details["superseded_by"])
            if not successor.get("is_refresh"):
                break
            details = successor
        if reason := why_unusable(details, org):
            raise InvalidArgument(reason)
        return details

    async def _with_queries(self, id_: str) -> Study:
        return await self._session.client.query(topics.STUDY, study=id_, count=studies.QUOTA_MAX)

    async def _without_queries(self, id_: str) -> Study:
        return await self._session.client.query(topics.STUDY, study=id_, count=0)

    async def _ask(self, study: Study, plan: Plan, query: Query, repeats: int = 0) -> StatsResult:
        protocol = (await self._session.client.status())["protocol"]
        check_guarded_protocol(query, plan, protocol)
        check_hc_protocol(query, protocol)
        analysis = Analysis(plan, readable_query(query, plan, protocol), tuple(sorted(study["sites"])))
        call = await run_in_thread(lambda: ask(parse_digest(study["id"], "study"), analysis, repeats))
        id_ = await self._submit(study, analysis, call)
        if query.kind not in study["kinds"]:
            # The account that owns the folder decides by asking. A user of the API needs an approver.
            if ACTOR.get() is None and self._session.settings.org in study["sites"]:
                try:
                    accepted(await self._session.client.approve_query(bytes.fromhex(id_)))
                except (DaemonRefused, NotAccepted) as error:
                    self._session.say(str(error))
            self._session.say(
                Message.of(
                    "The study does not permit {kind} automatically. Each data owner must run: "
                    "{lepton stats approve elsewhere} {id}",
                    kind=query.kind,
                    id=short(id_),
                )
            )
        return await self._result(id_)

    async def _submit(self, study: Study, analysis: Analysis, call: studies.Ask) -> str:
        """Publish a query that has passed every check, and return its id. The dashboard first asks its user."""
        return (await self._session.submit(studies.CONTRACT, call.method, call)).id

    async def _result(self, id_: str, display: Mapping[str, Any] | None = None) -> StatsResult:
        """`display` replaces those fields of the query that change only its report."""
        later = Message.of("To get its result, run: {lepton stats show} {id}", id=short(id_))
        try:
            summary = await self._wait(id_)
        except asyncio.CancelledError:
            self._session.say(
                Message.of(
                    "The query continues. {later}. To end it, run: {lepton stats cancel} {id}",
                    later=later,
                    id=short(id_),
                )
            )
            raise
        except DaemonUnreachable as error:
            raise DaemonUnreachable(
                Message.of("{error}. The query then continues. {later}", error=error, later=later)
            ) from error
        if summary["digest"] is None:
            if summary["rule"] is not None:
                raise QueryBlocked(id_, summary["rule"], summary["advice"])
            reason = f": {summary['reason']}" if summary["reason"] else ""
            advice = f". {summary['advice']}" if summary["advice"] else ""
            raise QueryFailed(id_, f"query {short(id_)} has no result ({summary['state']}){reason}{advice}")
        final = await self._session.client.query_result(bytes.fromhex(id_))
        asked: Query = TypeAdapter(Query).validate_python(final["query"])
        analysis = Analysis(parse_plan(final["plan"]), asked.model_copy(update=display), tuple(final["sites"]))
        if final["result"] is None:
            reason = with_cohort_advice(final["message"], analysis, final["incomplete"])
            sites = (await self._without_queries(summary["study"]))["sites"]
            sizes = {name: site["rows"] for name, site in sites.items()}
            reason = with_site_advice(reason, sizes, analysis.k, short(summary["study"]))
            if final["rule"] in tuple(Rule):
                raise QueryBlocked(id_, str(final["rule"]), reason)
            raise QueryFailed(id_, f"query {short(id_)} has no result: " + reason)
        # The dashboard and the HTTP API record their own downloads.
        if caller().via == "command":
            await self._session.require_record("result-read", query=id_, study=summary["study"])
        report = await run_in_thread(partial(build_report, final["result"], analysis, final["incomplete"]))
        if analysis.is_private:
            report = with_remaining(report, await self._remaining_share(summary["study"]))
        report = with_versions(report, await self._without_queries(summary["study"]))
        notes = [] if analysis.query == asked else [_OTHER_DISPLAY]
        return StatsResult(report, id_, notes=notes, page=partial(_page, self._session.folder, id_, final["state"]))

    async def _remaining_share(self, id_: str) -> float:
        """What remains in the study's latest private version."""
        share, following = 0.0, cast("str | None", id_)
        while following is not None:
            study = await self._without_queries(following)
            share = share if study["privacy"] is None else study["privacy"]["remaining_share"]
            following = study["superseded_by"]
        return share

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
                offline = offline_members(await self._session.client.status())
                since = clock()
                automatic = (await self._without_queries(summary["study"]))["kinds"]
                notice = _waiting_for(summary, automatic, offline)
                if notice not in ("", announced):
                    self._session.say(announced := notice)
            await asyncio.sleep(min(POLL_S + (clock() - since) / 10, POLL_S_MAX))
        return summary


def _waiting_for(query: QuerySummary, automatic: Collection[str], disconnected: set[str]) -> str:
    """Daemons accept the `automatic` kinds of query without a person.

    While sums are exchanged, one offline site keeps all from reporting, so the ledger alone cannot name it.
    """
    offline = some_of(sorted(disconnected.intersection(query["sites"])))
    names = some_of(query["awaited"], first=disconnected) or offline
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
    from node.api.statistics.result_pages import read_result_page

    return read_result_page(folder, id_, state.encode())
