"""Drafts a study's plan from the catalog, without rows. What only rows or a codebook can tell is left to fill in.

Other members wrote the names, types and schemas. Whatever a plan cannot hold is left out, with a reason.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from node.analytics.data.column_names import is_time, time_unit
from node.analytics.data.draft import DATE, IDENTIFIER, SINGLE_COHORTS_MAX, Draft, cohort_name
from node.analytics.data.draft_limits import fitted_plan, only_all
from node.analytics.data.grids import FOLLOW_UP_ASSUMED, cuts_within, parse_ranges, time_ladder, times_within
from node.analytics.data.values import in_r_order
from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import is_name
from node.analytics.spec.names import listed, unknown
from node.analytics.spec.plan import ALL, SITE, SITE_IS_RESERVED
from node.analytics.spec.plan_columns import LEVELS_MAX, MAGNITUDE_MAX
from node.app.authoring.files.studyfile import FILL_IN
from node.app.text.member_lists import some_of
from node.base.column_names import is_named_as_quantity, named_like_person_ids
from node.base.messages import Message
from node.base.ml.accounting import DEFAULT_DELTA
from node.base.spellings import is_yes_and_no, match_names
from node.edge.rpc.data_shapes import CatalogColumn, CatalogEntry

RANGE_WIDTH_MIN: Final = 1e-6
CODES_MAX: Final = 10
"""Whole numbers in a wider range are a quantity."""

_CODES: Final = "whole numbers; if they are codes, replace the keys with `levels`, such as [0, 1]"
_BOOLEAN: Final = 'if the tables have other words, such as ["No", "Yes"], write those to see them in results'
_PROBABLY_IDS: Final = "probably an identifier"
_NUMBERS: Final = frozenset({"integer", "number"})
_DATES: Final = frozenset({"date", "time"})
_Forms = Mapping[str, CatalogColumn]
"""One column as each owner describes it."""


@dataclass(frozen=True, slots=True)
class _Entry:
    fields: dict[str, Any] | None
    """None leaves the column out."""
    comments: list[str] = field(default_factory=list)
    unfilled: str = ""
    """The key whose value is only a placeholder."""


def draft_catalog_plan(
    data_sets: Sequence[CatalogEntry],
    *,
    disclosure: str = "guarded",
    epsilon: float | None = None,
    delta: float | None = None,
    unit: str | None = None,
    ranges: Sequence[str] = (),
) -> Draft:
    """Draft from one data set of each owner. `ranges` are the values of `--range`. Raises `AnalyticsError`."""
    variables = _variables(data_sets)
    public_ranges = parse_ranges(ranges)
    for name in (*public_ranges, *([] if unit is None else [unit])):
        if name not in variables:
            raise unknown("column", name, variables)
    owners = [entry["owner"] for entry in data_sets]
    entries = {}
    for name, forms in variables.items():
        if name == unit:
            entries[name] = _Entry({"kind": "numeric", "identifier": True}, ["the persons; no result shows these ids"])
        else:
            entries[name] = _entry(name, forms, owners, disclosure, public_ranges.get(name))
    persons = unit
    ids = [name for name in named_like_person_ids(list(entries)) if _PROBABLY_IDS in entries[name].comments]
    if ids and disclosure == "exact":
        persons = ids[0]
        remarks = _remarks(variables[persons], owners)
        entries[persons] = _Entry({"kind": "numeric", "identifier": True}, [IDENTIFIER, *remarks])
    columns = {name: entry.fields for name, entry in entries.items() if entry.fields is not None}
    comments = {name: "; ".join(entry.comments) for name, entry in entries.items() if entry.comments}
    left_out = {name: comments.pop(name) for name in entries if name not in columns}
    if not columns:
        reasons = "; ".join(f"{name!r}: {reason}" for name, reason in list(left_out.items())[:3])
        raise AnalyticsError(f"{data_sets[0]['name']} has no column that a study can use ({reasons})")
    rules: dict[str, Any] = {"disclosure": disclosure, "complete_cases": disclosure == "guarded"}
    if disclosure == "private":
        rules |= {"epsilon": epsilon, "delta": DEFAULT_DELTA if delta is None else delta, "unit": unit}
    needed = [name for name in (persons, *public_ranges) if name]
    fitted = fitted_plan(rules, columns, needed, _cohorts if disclosure == "guarded" else only_all)
    entries = {name: entry for name, entry in entries.items() if name not in fitted.left_out}
    unfilled = {name: entry.unfilled for name, entry in entries.items() if entry.unfilled}
    notes = (*fitted.notes, *_notes(entries, disclosure))
    return Draft(fitted.plan, comments, {**left_out, **fitted.left_out}, notes, unfilled)


def _variables(data_sets: Sequence[CatalogEntry]) -> dict[str, dict[str, CatalogColumn]]:
    """Each column by owner, under its most common spelling. An approval matches the other spellings to it."""
    counts = Counter(column["name"] for entry in data_sets for column in entry["columns"])

    def commonness(entry: CatalogEntry) -> float:
        return sum(counts[column["name"]] for column in entry["columns"]) / len(entry["columns"])

    variables = defaultdict[str, dict[str, CatalogColumn]](dict)
    for entry in sorted(data_sets, key=commonness, reverse=True):
        spellings = match_names(list(variables), [column["name"] for column in entry["columns"]])
        for column in entry["columns"]:
            variables[spellings.get(column["name"], column["name"])][entry["owner"]] = column
    return dict(variables)


def _entry(
    name: str, forms: _Forms, owners: Sequence[str], disclosure: str, public_range: tuple[float, float] | None
) -> _Entry:
    if name == SITE:
        return _Entry(None, [SITE_IS_RESERVED])
    if not is_name(name):
        return _Entry(None, ["its name is too long or has a control character"])
    if 2 * len(forms) < len(owners):
        return _Entry(None, [f"it is only at {some_of(sorted(forms))}"])
    types = {form["type"] for form in forms.values()}
    if public_range is not None:
        entry = _numeric(name, forms, disclosure, public_range)
    elif named_like_person_ids([name]) and not _declared_levels(forms):
        entry = _Entry(None, [_PROBABLY_IDS])
    elif types & _DATES and disclosure == "exact":
        entry = _Entry({"kind": "numeric", "date": True}, ["only derived columns can use it; remove it if none does"])
    elif types & _DATES:
        entry = _Entry(None, [DATE])
    elif types & {"text", "boolean"} or _declared_levels(forms):
        entry = _categorical(forms, disclosure)
    elif types & _NUMBERS:
        entry = _numeric(name, forms, disclosure, _declared_range(forms))
    else:
        entry = _Entry(None, [f"it has neither numbers nor text, but {listed(sorted(types))}"])
    if entry.fields is not None:
        entry.comments.extend(_remarks(forms, owners))
    return entry


def _categorical(forms: _Forms, disclosure: str) -> _Entry:
    fields: dict[str, Any] = {"kind": "categorical"}
    if all(form["type"] == "boolean" for form in forms.values()):
        return _Entry(fields | {"levels": ("FALSE", "TRUE")}, [_BOOLEAN])
    undeclared = sorted(owner for owner, form in forms.items() if not form["levels"])
    if disclosure == "exact" and undeclared:
        fields["open"] = True
    levels = _declared_levels(forms)
    if not levels or len(levels) > LEVELS_MAX or not all(map(is_name, levels)):
        advice = 'list the levels, such as ["no", "yes"]. If it is numeric, remove `levels`'
        if "open" in fields:
            advice = 'list at least the reference level, such as ["no"]. If it is numeric, remove `levels` and `open`'
        return _Entry(fields | {"levels": (FILL_IN,)}, [advice], "levels")
    comments = [f"the levels are from a schema, which {some_of(undeclared)} did not declare"] if undeclared else []
    return _Entry(fields | {"levels": levels}, comments)


def _numeric(name: str, forms: _Forms, disclosure: str, bounds: tuple[float, float] | None) -> _Entry:
    fields: dict[str, Any] = {"kind": "numeric"}
    comments = []
    units = {form["unit"] for form in forms.values() if form["unit"]}
    if len(units) == 1 and is_name(unit := units.pop()):
        fields["unit"] = unit
    is_whole = all(form["type"] == "integer" for form in forms.values())
    if is_whole and disclosure == "guarded":
        fields["resolution"] = 1.0
    may_be_codes = is_whole and (bounds is None or bounds[1] - bounds[0] < CODES_MAX)
    if may_be_codes and not (fields.get("unit") or is_time(name) or is_named_as_quantity(name)):
        comments.append(_CODES)
    if bounds is not None:
        fields["cuts"] = tuple(cut for cut in cuts_within(*bounds) if cut.is_integer() or not is_whole)
    if is_time(name) and disclosure == "guarded":
        fields["time_grid"] = time_ladder(FOLLOW_UP_ASSUMED if bounds is None else bounds[1], is_whole=is_whole)
        fields["time_unit"] = time_unit(name, fields["time_grid"])
    if is_time(name) and disclosure == "private":
        if bounds is not None and bounds[0] >= 0:
            fields["time_grid"] = times_within(bounds[1])
        else:
            comments.append("if it is a survival time, add a `time_grid`")
    if disclosure != "private":
        return _Entry(fields, comments)
    if bounds is None:
        return _Entry(fields | {"range": (0, 1)}, ["write its public range, such as [0, 120]", *comments], "range")
    return _Entry(fields | {"range": bounds}, comments)


def _declared_levels(forms: _Forms) -> tuple[str, ...]:
    """In the schemas' order, unless they differ. An approval matches other words for yes and no to the most common."""
    declared = Counter(tuple(form["levels"]) for form in forms.values() if form["levels"])
    if len(declared) == 1 or (declared and all(map(is_yes_and_no, declared))):
        return max(declared, key=declared.__getitem__)
    return in_r_order({level for levels in declared for level in levels})


def _declared_range(forms: _Forms) -> tuple[float, float] | None:
    """The range that covers those of all schemas."""
    lows = [float(form["least"]) for form in forms.values() if form["least"] is not None]
    highs = [float(form["most"]) for form in forms.values() if form["most"] is not None]
    if not lows or not highs:
        return None
    low, high = min(lows), max(highs)
    is_usable = max(-low, high) <= MAGNITUDE_MAX and high - low >= RANGE_WIDTH_MIN
    return (low, high) if is_usable else None


def _remarks(forms: _Forms, owners: Sequence[str]) -> list[str]:
    """What a schema says that the column means, and how the owners differ in it."""
    meanings = Counter(form["meaning"] for form in forms.values() if form["meaning"])
    remarks = [f"meaning: {meaning!r}" for meaning, _ in meanings.most_common(1)]
    if lacking := [owner for owner in owners if owner not in forms]:
        remarks.append(f"it is missing at {some_of(lacking)}")
    types = {owner: "number" if form["type"] in _NUMBERS else form["type"] for owner, form in forms.items()}
    units = {owner: form["unit"] for owner, form in forms.items() if form["unit"]}
    for subject, values in (("types", types), ("units", units)):
        owners_of = defaultdict[str, list[str]](list)
        for owner in sorted(values):
            owners_of[values[owner]].append(owner)
        if len(owners_of) > 1:
            parts = [f"{value!r} at {some_of(names)}" for value, names in owners_of.items()]
            remarks.append(f"the {subject} differ: {' and '.join(parts)}")
    return remarks


def _cohorts(names: Collection[str]) -> dict[str, Any]:
    """The catalog doesn't say which columns have missing values, so any may."""
    cohorts: dict[str, Any] = {ALL: {}}
    for name in list(names)[:SINGLE_COHORTS_MAX]:
        cohorts[cohort_name(cohorts, (), [name])] = {"complete": [name]}
    if len(names) > 1:
        cohorts["complete"] = {"complete": list(names)}
    return cohorts


def _notes(entries: Mapping[str, _Entry], disclosure: str) -> tuple[str, ...]:
    notes = []
    if left_out := [name for name, entry in entries.items() if entry.fields is None]:
        notes.append(Message.of("left out {columns}; the file says why", columns=listed(left_out)))
    if unfilled := [name for name, entry in entries.items() if entry.unfilled]:
        notes.append(
            Message.note(
                "draft-unfilled",
                'replace each "{marker}" in the file, or delete its column: {columns}',
                marker=FILL_IN,
                columns=listed(unfilled),
            )
        )
    if whole := [name for name, entry in entries.items() if _CODES in entry.comments]:
        template = "these count as numeric; give `levels` to any with codes, such as an outcome: {columns}"
        notes.append(Message.of(template, columns=listed(whole)))
    notes.append(Message.of("the catalog has no missing codes, such as -9; add those that you know"))
    if disclosure == "private":
        notes.append(Message.of("when all ranges and levels in the file are public ones, set confirmed_public = true"))
    return tuple(notes)
