"""Finds the queries of a study's previous version, and fits them to its current one. Raises `InvalidArgument`."""

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, TypedDict

from pydantic import TypeAdapter, ValidationError

from node.analytics.data.cohort_choice import choose_cohort
from node.analytics.errors import AnalyticsError
from node.analytics.reports.numbers import share_text
from node.analytics.spec.query import Query
from node.analytics.spec.validation import Validate
from node.api.errors import InvalidArgument
from node.api.shapes import QuerySummary, Study
from node.api.study.choice import plan_of, short
from node.api.study.refresh import is_behind
from node.app.text.member_lists import some_of
from node.app.text.query_text import query_text
from node.base.messages import Message

_QUERY: Final[TypeAdapter[Query]] = TypeAdapter(Query, config={"defer_build": True})
_MAY_HAVE_RESULT: Final = ("waiting", "running", "done")
_FIT_ID: Final = re.compile(r"""(\b(?:fitted|predict)\s*\([^()]*?["'])([0-9a-f]{8,64})""")


class Repetition(TypedDict):
    """A successful query of the previous version."""

    query: str
    """Its id."""
    text: str
    """Its arguments to `lepton stats`."""
    stable_text: str
    """If it uses earlier fits, `text` with digests of their models, which a refresh keeps, in place of their ids."""
    share: float
    """The part of a private study's budget that repeating it spends; otherwise 0."""
    repeated_as: str | None
    """The id of the same query in the current version of a private study, if this member may read that for free."""


class Repetitions(TypedDict):
    """What `stats.rerun` would ask."""

    study: str
    """The current version's id."""
    previous: str
    """The id of the version whose queries are repeated."""
    queries: list[Repetition]
    """Oldest first, and each only once."""
    remaining_share: float | None
    """The part of the budget that remains now; null unless the study is private."""
    warnings: list[str]
    """Why the results may not be those of the newest data."""


def repetitions(current: Study, previous: Study, org: str) -> Repetitions:
    """Both versions must have all their queries. Refuses what the budget or the quota cannot cover as a whole."""
    # Only a paid result is reused. Any other is computed again, because an opt-out may have changed the rows.
    paid = [] if current["privacy"] is None else current["queries"]
    readable = [each for each in paid if org in (each["analyst"], *each["sites"])]
    asked = {query_text(each["query"]): each["id"] for each in readable if each["state"] in _MAY_HAVE_RESULT}
    found: dict[str, Repetition] = {}
    cost = 0
    stable_texts = _stable_texts(previous)
    for earlier in reversed(previous["queries"]):
        if earlier["state"] != "done" or (key := stable_texts[earlier["id"]]) in found:
            continue
        repeated_as = asked.get(_current_text(earlier, previous, current))
        own_cost = 0 if repeated_as or current["privacy"] is None else earlier["cost"]
        share = 0.0 if current["privacy"] is None else own_cost / current["privacy"]["limit"]
        text = query_text(earlier["query"], with_cost=False)
        found[key] = {
            "query": earlier["id"],
            "text": text,
            "stable_text": key if _FIT_ID.search(text) else "",
            "share": share,
            "repeated_as": repeated_as,
        }
        cost += own_cost
    _require_affordable(current, cost, sum(not each["repeated_as"] for each in found.values()))
    return {
        "study": current["id"],
        "previous": previous["id"],
        "queries": list(found.values()),
        "remaining_share": None if current["privacy"] is None else current["privacy"]["remaining_share"],
        "warnings": list(_warnings(current, found.values())),
    }


def repeated_query(earlier: QuerySummary, previous: Study, current: Study) -> Query:
    """The query for the current version. It keeps its cost, and so its noise. Raises `AnalyticsError` too.

    A default cohort is chosen again, because new rows may have missing values in other columns.
    """
    try:
        query = _QUERY.validate_python(earlier["query"])
    except ValidationError as error:
        raise InvalidArgument(f"query {short(earlier['id'])} is invalid, or from a newer version of Lepton") from error
    if isinstance(query, Validate):
        return query
    if current["privacy"] is not None and not query.cost:
        raise InvalidArgument(
            Message.of("the study has become private, so ask this query again with a share, such as {--spend 10%}")
        )
    requested = None if _has_default_cohort(previous, query) else query.cohort
    cost = 0 if current["privacy"] is None else query.cost
    return query.model_copy(update={"cohort": cohort_for(current, query, requested), "cost": cost})


def with_current_fits(query: Query, previous: Study, current: Study, org: str) -> Query:
    """Replace each earlier fit by `org`'s latest fit of the same model. Both versions must have all their queries."""
    old_texts = _stable_texts(previous)
    own = {each["id"] for each in current["queries"] if each["analyst"] == org}
    latest = {text: id_ for id_, text in _stable_texts(current).items() if id_ in own}

    def current_id(fit: str) -> str:
        if (id_ := latest.get(_by_prefix(old_texts, fit))) is None:
            raise InvalidArgument(f"fit {fit} has no result in study {short(current['id'])}; repeat that query first")
        return id_[: len(fit)]

    return _QUERY.validate_json(_replace_fits(query.model_dump_json(), current_id))


def cohort_for(study: Study, query: Query, requested: str | None) -> str:
    """The cohort that a query uses in a study. Raises `AnalyticsError`."""
    plan = plan_of(study)
    incomplete = {name for site in study["sites"].values() for name in site["incomplete"]}
    # In an exact study, the sites exclude the rows with missing values.
    return choose_cohort(plan, query.complete_columns, incomplete if plan.disclosure == "guarded" else (), requested)


def _stable_texts(study: Study) -> dict[str, str]:
    """The successful queries by id, oldest first. A text names each earlier fit by a digest of that fit's own text."""
    texts: dict[str, str] = {}

    def digest(fit: str) -> str:
        return hashlib.sha256(_by_prefix(texts, fit).encode()).hexdigest()[:16]

    for each in reversed(study["queries"]):
        if each["state"] == "done":
            texts[each["id"]] = _replace_fits(query_text(each["query"]), digest)
    return texts


def _by_prefix(texts: Mapping[str, str], prefix: str) -> str:
    return next((text for id_, text in texts.items() if id_.startswith(prefix)), prefix)


def _replace_fits(text: str, replacement: Callable[[str], str]) -> str:
    return _FIT_ID.sub(lambda match: match[1] + replacement(match[2]), text)


def _warnings(study: Study, queries: Iterable[Repetition]) -> Iterator[str]:
    id_ = short(study["id"])
    if all(each["repeated_as"] for each in queries):
        yield f"These results are not new: study {id_} has paid for all of them before."
    if behind := [org for org, site in study["sites"].items() if is_behind(site)]:
        yield f"These owners have registered a newer version than they approved for study {id_}: {some_of(behind)}"


def _has_default_cohort(study: Study, query: Query) -> bool:
    try:
        return cohort_for(study, query, None) == query.cohort
    except AnalyticsError:
        return False


def _current_text(earlier: QuerySummary, previous: Study, current: Study) -> str:
    """Empty if the query no longer fits the plan. Repeating it then says why."""
    try:
        return query_text(repeated_query(earlier, previous, current).model_dump(mode="json"))
    except AnalyticsError, InvalidArgument:
        return ""


def _require_affordable(study: Study, cost: int, count: int) -> None:
    id_, privacy = short(study["id"]), study["privacy"]
    if count > (left := study["quota"] - study["used"]):
        raise InvalidArgument(
            Message.error(
                "quota-used",
                "repeating takes {count} queries, but the quota of study {study} has {left} left, so nothing was "
                "asked. Ask some with `{lepton stats}`, or raise `quota` with: "
                "{lepton study amend} {study} --file FILE",
                count=count,
                study=id_,
                left=left,
            )
        )
    if privacy is not None and cost > privacy["remaining"]:
        raise InvalidArgument(
            Message.error(
                "budget-exceeded",
                "repeating the queries needs {share} of the budget, but {remaining_share} remains, so nothing was "
                "spent. Ask some with `{lepton stats}`. If the data owners agree to more, run: "
                "{lepton study amend} {study} --epsilon EPSILON",
                share=share_text(cost / privacy["limit"]),
                remaining_share=share_text(privacy["remaining_share"]),
                study=id_,
            )
        )
