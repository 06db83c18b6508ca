"""Describes studies and queries for the command line and the dashboard."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pydantic import TypeAdapter, ValidationError

from node.analytics.spec.names import listed
from node.analytics.spec.plan import CategoricalColumn, NumericColumn, Plan
from node.analytics.spec.query import Query
from node.analytics.spec.regression import Regression
from node.api.shapes import Study
from node.api.study_choice import short
from node.app.common.timestamps import iso
from node.app.common.units import counted

_QUERY: TypeAdapter[Query] = TypeAdapter(Query)
_ARGUMENTS = ("variables", "row", "column", "job")
_OPTIONS = ("time", "event", "event_level", "by", "family", "ties", "cohort")
_HIDDEN_SITES_MIN = 3


def query_text(fields: Mapping[str, Any] | None) -> str:
    """A query as the arguments of `lepton stats`."""
    try:
        query = _QUERY.validate_python(fields)
    except ValidationError:
        return "an invalid query"
    given = query.model_dump(exclude_defaults=True)
    words: list[str] = [query.kind]
    for name in _ARGUMENTS:
        value = given.get(name, ())
        words += [short(value) if name == "job" else value] if isinstance(value, str) else value
    if isinstance(query, Regression):
        words.append(query.formula)
        given = {name: value for name, value in given.items() if name not in ("time", "event", "event_level")}
        words += [word for name, level in query.references.items() for word in ("--ref", f"{name}={level}")]
    words += [word for name in _OPTIONS if name in given for word in (f"--{name.replace('_', '-')}", given[name])]
    return shlex.join([*words, *(["--robust"] if given.get("robust") else [])])


def term_rows(study: Study) -> list[tuple[str, str]]:
    """The study's terms and state, as labels and values."""
    plan = study["plan"] or {}
    cells = "at each site" if plan.get("per_site_rules") else "on the sum"
    rows = [
        ("id", study["id"]),
        ("purpose", study["purpose"]),
        ("state", ": ".join(filter(None, [study["state"], study["reason"]]))),
        ("waiting for", ", ".join(study["awaited"])),
        ("amends", short(study["amends"] or "")),
        ("proposer", study["proposer"]),
        ("data owners", ", ".join(_owner(study, org) for org in study["owners"])),
        ("analysts", ", ".join(study["analysts"])),
        ("automatic queries", ", ".join(study["kinds"]) or "none"),
        ("quota", f"{study['used']:,} of {study['quota']:,} queries used"),
        ("expires", iso(study["expires_ms"])),
        ("smallest cell", f"{plan['k']} rows, {cells}" if "k" in plan else ""),
    ]
    return [(label, text) for label, text in rows if text]


def column_rows(plan: Plan) -> list[tuple[str, str]]:
    """Each column's name and definition."""
    return [(name, "; ".join(_definition(column))) for name, column in plan.columns.items()]


def cohort_rows(plan: Plan) -> list[tuple[str, str]]:
    """Each cohort's name and definition."""
    return [
        (
            name,
            "; ".join([*own.where, *([f"complete in {', '.join(own.complete)}"] * bool(own.complete))]) or "all rows",
        )
        for name, own in plan.cohorts.items()
    ]


def disclosures(study: Study) -> list[str]:
    """What the others learn if an owner approves the study."""
    lines = [
        f"Your daemon will answer up to {study['quota']:,} queries from {', '.join(study['analysts'])} without asking. "
        "To end that, run: lepton study withdraw " + short(study["id"]),
        "An analyst that is no data owner gets only each query's result. Two results together can reveal a row's "
        "values: this is not differential privacy.",
        "A data owner that modifies its daemon sees all pooled sums, including the small counts that a result hides. "
        "It can also send false counts to pass the rules on pooled rows.",
    ]
    if len(study["owners"]) >= _HIDDEN_SITES_MIN:
        lines.append("Masks hide your own sums, unless a query uses `site` or the other owners lack rows for it.")
    return lines


def changes(old: Plan, new: Plan) -> list[tuple[str, str]]:
    """What an amendment changes in the plan, as labels and values."""
    rows = [
        (name, f"{getattr(new, name)} (was: {getattr(old, name)})")
        for name in ("k", "per_site_rules")
        if getattr(old, name) != getattr(new, name)
    ]
    for what, before, after in (
        ("column", dict(column_rows(old)), dict(column_rows(new))),
        ("cohort", dict(cohort_rows(old)), dict(cohort_rows(new))),
    ):
        rows += [
            (f"{what} {name}", f"{text} (was: {before[name]})" if name in before else text)
            for name, text in after.items()
            if before.get(name) != text
        ]
        rows += [(f"{what} {name}", "removed") for name in before if name not in after]
    for name, column in new.columns.items():
        if isinstance(column, NumericColumn) and isinstance(earlier := old.columns.get(name), NumericColumn):
            rows += _point_changes(f"cuts of {name}", earlier.cuts, column.cuts)
            rows += _point_changes(f"survival times of {name}", earlier.time_grid, column.time_grid)
    return rows


def term_changes(old: Study, new: Study) -> list[tuple[str, str]]:
    """What an amendment changes outside the plan."""
    before, after = (dict(term_rows({**study, "sites": {}, "used": 0})) for study in (old, new))
    labels = ("purpose", "data owners", "analysts", "automatic queries", "quota", "expires")
    return [(label, f"{after[label]} (was: {before[label]})") for label in labels if before[label] != after[label]]


def _point_changes(label: str, old: Sequence[float], new: Sequence[float]) -> list[tuple[str, str]]:
    """A definition shows only the first and last points, but moving any point slightly can isolate a row."""
    parts = [
        f"{verb} {listed(f'{point:.15g}' for point in sorted(points))}"
        for verb, points in (("adds", {*new} - {*old}), ("removes", {*old} - {*new}))
        if points
    ]
    return [(label, "; ".join(parts))] if old and parts else []


def _owner(study: Study, org: str) -> str:
    return f"{org} ({counted(study['sites'][org]['rows'], 'row')})" if org in study["sites"] else org


def _definition(column: NumericColumn | CategoricalColumn) -> Iterator[str]:
    if isinstance(column, CategoricalColumn):
        yield f"levels {', '.join(column.levels)}"
    else:
        yield "numeric" if column.resolution is None else f"numeric in steps of {column.resolution:g}"
        for points, noun in ((column.cuts, "cut"), (column.time_grid, "survival time")):
            if points:
                yield f"{counted(len(points), noun)} from {points[0]:g} to {points[-1]:g}"
        if column.exposure:
            yield "exposure"
    if column.missing:
        yield f"missing: {', '.join(column.missing)}"
