"""Asking a study's query from its page. The query is that of the `member.stats` method of its kind.

It is built and checked before the user is asked, so the question shows exactly what is published and paid.
"""

from collections.abc import Awaitable, Sequence
from typing import Any, Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.analytics.data.choices import split_pair
from node.analytics.reports.numbers import share_text
from node.analytics.spec.names import quote
from node.analytics.spec.query import Analysis
from node.api import InvalidArgument, Member, Question
from node.api.errors import QueryFailed, QueryPending
from node.api.shapes import Study
from node.api.statistics.forecast import forecast_report, is_swamped
from node.api.stats import Stats
from node.api.stats_result import StatsResult
from node.api.study.choice import plan_of, why_unusable
from node.app.text.query_text import query_text
from node.base.errors import ExplainedError
from node.base.messages import Message, has_code
from node.base.threads import run_in_thread
from node.ledger.contracts import studies
from node.web import query_forms
from node.web.confirmations import Confirmation
from node.web.pages import PageData
from node.web.permissions import require
from node.web.study_endings import with_page_advice

QUANTITIES_SHOWN: Final = 8


async def query_form(member: Member, request: Request) -> PageData:
    """The page `/studies/ID/ask/KIND`."""
    study = await member.studies.get(request.path_params["study"])
    await require(request, "stats.ask", {"study": study["id"]})
    plan, kind = plan_of(study), request.path_params["kind"]
    kinds = query_forms.kinds_of(plan)
    if kind not in kinds:
        raise HTTPException(404)
    facts = {
        "study": study,
        "kind": kind,
        "kinds": kinds,
        "fields": query_forms.fields_of(kind, query_forms.with_useful_cohorts(study)),
        "obstacle": why_unusable(study, (await member.status())["org"]),
    }
    return PageData("ask.html", kinds[kind], facts, is_live=False, is_assigned=True)


async def earlier_queries(member: Member, request: Request) -> PageData:
    """The page `/studies/ID/repeat`, which lists what `lepton study rerun` would ask."""
    study = await member.studies.get(request.path_params["study"])
    await require(request, "stats.repetitions", {"study": study["id"]})
    facts: dict[str, Any] = {"study": study, "planned": None}
    try:
        facts["planned"] = await member.stats.repetitions(study["id"])
    except InvalidArgument as error:
        facts["obstacle"] = str(error)
        if has_code(str(error), "quota-used") or has_code(str(error), "budget-exceeded"):
            facts["obstacle"] = Message.of(
                "The remaining quota or budget doesn't cover all earlier queries. Ask some with the forms on the "
                "study's page, or amend the study."
            )
    return PageData("repeat.html", "Repeat earlier queries", facts, is_live=False, is_assigned=True)


async def repeat(request: Request, member: Member, study: str, query: str) -> Response | PageData:
    """Ask an earlier version's query again after confirmation, and go to its page."""
    stats = _ConfirmedStats(member)
    return await _answer(stats, stats.repeat(query, study=study))


async def ask(request: Request, member: Member, study: str, kind: str, **form: Any) -> Response | PageData:
    """Ask a query after confirmation, and go to its page."""
    plan = plan_of(await member.studies.get(study))
    if kind not in query_forms.kinds_of(plan):
        raise InvalidArgument("This study cannot answer this kind of query.")
    query_forms.check_entries(kind, plan, form)
    stats = _ConfirmedStats(member)
    return await _answer(stats, getattr(stats, kind)(study=study, **_arguments(kind, **form)))


async def _answer(stats: _ConfirmedStats, result: Awaitable[StatsResult]) -> Response | PageData:
    try:
        id_ = (await result).id
    except (QueryPending, QueryFailed) as unfinished:
        id_ = unfinished.query
    except ExplainedError as error:
        if not stats.asked:
            error.args = (with_page_advice(str(error)),)
            raise
        id_ = stats.asked  # Its page reports why the result cannot be read, and tries again.
    if stats.asked:
        return RedirectResponse(f"/queries/{id_}", 303)
    why = Message.of("An earlier query has paid for this result. It is shown with that query's times and tests.")
    return PageData("outcome.html", "Nothing was spent", {"why": why, "remarks": (), "back": f"/queries/{id_}"})


class _ConfirmedStats(Stats):
    """Asks the user before it submits a query, and never waits for the result."""

    def __init__(self, member: Member) -> None:
        super().__init__(member._session, wait_s=0)
        self.asked = ""
        """The id of the query that it has submitted."""

    async def _submit(self, study: Study, analysis: Analysis, call: studies.Ask) -> str:
        self._session.ask(await run_in_thread(lambda: _question(study, analysis)))
        self.asked = await super()._submit(study, analysis, call)
        return self.asked


def _arguments(kind: str, spend: float | None = None, ref: Sequence[str] = (), **form: Any) -> dict[str, Any]:
    """The form's entries as the arguments of the Python method."""
    parts = {name: form.pop(name) for name in query_forms.FORMULA_PARTS.get(kind, ()) if name in form}
    if kind in query_forms.FORMULA_PARTS and "formula" not in form:
        form["formula"] = _formula(**parts)
    if ref:
        form["ref"] = dict(map(split_pair, ref))
    if spend is not None:
        form["spend"] = f"{spend:.9f}%"
    return form


def _formula(outcome: str = "", time: str = "", event: str = "", terms: Sequence[str] = ()) -> str:
    if not outcome and not (time and event):
        raise InvalidArgument("Choose the model's outcome, or write a formula.")
    response = quote(outcome) if outcome else f"Surv({quote(time)}, {quote(event)})"
    return f"{response} ~ {' + '.join(map(quote, terms)) or 1}"


def _question(study: Study, analysis: Analysis) -> Question:
    query = analysis.query
    text = query_text(query.model_dump(mode="json"), with_cost=False)
    rows = [("Query", text), ("Data owners", ", ".join(analysis.sites))]
    notes = [Message.of("All members permanently see the query, but not its result. It counts against the quota.")]
    if query.kind not in study["kinds"]:
        notes.append(Message.of("The study does not approve this kind of query automatically."))
    if analysis.is_private:
        forecast = forecast_report(analysis, study, None).json
        rows += _cost_rows(forecast)
        notes.insert(0, Message.of("What a query spends is never given back once it has started."))
        if any(is_swamped(each["noise_share"]) for each in forecast["forecast"]):
            notes.insert(0, Message.of("Noise would swamp some of the result. Spend more, or use fewer groups."))
    words = Message.of("Ask this query in the study “{name}”?", name=study["name"])
    return Confirmation(tuple(rows), words=words, notes=tuple(notes))


def _cost_rows(forecast: dict[str, Any]) -> list[tuple[str, str]]:
    """`forecast` is the document of a dry run."""
    private = forecast["private"]
    cost = Message.of(
        "{share} of the study's budget of ε = {epsilon:g}",
        share=share_text(private["share"]),
        epsilon=private["epsilon"],
    )
    noise = [f"{each['quantity']}: {each['noise_sd']:.3g}" for each in forecast["forecast"]]
    if len(noise) > QUANTITIES_SHOWN:
        noise[QUANTITIES_SHOWN:] = ["…"]
    return [
        ("Cost", cost),
        ("Budget left afterwards", share_text(private["remaining_share_after"])),
        ("Expected noise (SD)", "; ".join(noise)),
    ]
