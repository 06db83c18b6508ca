"""Reads and writes the TOML file in which a study is drafted: its terms and its plan."""

import datetime
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from pydantic import AfterValidator, Field, StrictBool, ValidationError

from node.analytics.data.grids import grid_text, parse_grid
from node.analytics.errors import AnalyticsError
from node.analytics.spec.derived import declared_fields, parse_with_derived
from node.analytics.spec.fields import Strict
from node.analytics.spec.kinds import KINDS, PRIVATE_KINDS
from node.analytics.spec.names import listed, unknown
from node.analytics.spec.plan import (
    CategoricalColumn,
    Cohort,
    NumericColumn,
    Plan,
    decode_plan,
    encode_plan,
)
from node.app.authoring.files.about_table import AboutTable, KeepUntil
from node.app.text.timestamps import DAY_MS
from node.base.config_files import not_utf_8, parse_toml, read_config
from node.base.errors import ExplainedError, describe_errors
from node.base.file_limits import OversizedError
from node.base.messages import Message
from node.base.toml_text import comment, setting, to_toml, toml_key
from node.base.types import Digest, OrgId, is_org_id
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.studies.types import ANALYSTS_MAX, NAME_CHARACTERS_MAX, OWNERS_MAX, QUOTA_MAX, StudyTerms

if TYPE_CHECKING:
    from node.analytics.data.draft import Draft

QUOTA: Final = 500
DEFAULT_PURPOSE: Final = "research"
TERM: Final = datetime.timedelta(days=365)
FILL_IN: Final = "FILL IN"
"""What a draft has instead of a list that its author must write. It is text, so no release accepts it there."""

_EPOCH: Final = datetime.date(1970, 1, 1)
_LINE_CHARACTERS_MAX: Final = 110
_LEFT_OUT_NAMED_MAX: Final = 300
"""Comments on thousands of columns would exceed the limit of a TOML file."""
_COLUMN_KEYS: Final = (*NumericColumn.model_fields, "levels", "checkbox", "open")
_TERMS = """\
# A study: the analysis plan that each data owner approves once. Its contents, except comments, go on the ledger.
# Review it, then run: lepton study propose FILE
name = {name}
purpose = {purpose}  # granted data can only be used for exactly its grant's purpose
owners = {owners}  # the members with data; [] means all members
analysts = {analysts}  # the members that may query; [] means the proposer
queries = {queries}  # others wait for a person
quota = {quota}  # the number of queries
expires = {expires}  # the last day, in UTC{keep_until}{accept_header}
{exclusive}"""
_NOT_EXCLUSIVE = "exclusive = false  # in a guarded study, true lets each owner veto the others' studies without it"
_EXCLUSIVE = "# `exclusive = false` waives a guarded study's veto over other studies of its tables."
_COMPLETE_CASES = "\ncomplete_cases = true  # a query may use its own complete cases, even if no cohort names them"
_SMALL_COUNTS_PRINTED = "print_small_counts = true  # results print counts below k"
_SMALL_COUNTS_HIDDEN = "# `print_small_counts = true` lets results print counts below k."
_RULES = """\
disclosure = {disclosure}  # "guarded", or "exact" for R's results if the owners trust the analysts with the rows
k = {k}  # the smallest cell or cohort, in rows
per_site_rules = {per_site_rules}  # true applies the cell rules to each site's own rows too{complete_cases}\
{print_small_counts}

# A column with `levels` is categorical. The first is the reference; of two, the second is the outcome or event.
# Any other is numeric, and may have:
#   range = [5, 300]          an approval stops if most values are outside it, as they are in another unit
#   resolution = 0.01         every value is a multiple of it, which makes quantiles faster
#   cuts = [18, 40, 65]       the edges of histogram bins; "10:90:5" is from 10 to 90 in steps of 5
#   time_grid = "30:3600:30"  the times at which survival curves may step
#   time_unit = "days"        or weeks, months, years: curves are published at its customary times first
#   exposure = true           permits offset(log(column))
# Both may have `missing` codes, such as [-9, "unknown"]. Empty cells are missing, except in a checkbox.
# For tables and figures, add label = "Body weight" and, to a numeric column, unit = "kg".
# To compute columns from others, including those with `date = true`, add a table at the end of the file:
#   [derived]
#   bmi = "weight / (height / 100)^2"
#   days = "last_visit - enrolled\""""
_PRIVATE_RULES = """\
disclosure = "private"  # results have noise, and each query spends a share of epsilon
epsilon = {epsilon}  # for all queries together; a smaller one protects more, and adds more noise
delta = {delta}
{unit}

# The noise doesn't protect the plan. A draft takes its ranges, levels and missing codes from one site's rows.
# Replace them with public ones, such as a codebook's, or check that they are public. Then set this to true.
confirmed_public = {confirmed_public}

# A column with `levels` is categorical. The first is the reference; of two, the second is the outcome or event.
# Any other is numeric, and has:
#   range = [0, 120]          means and models clip values to it, so it should cover nearly all of them
#   cuts = [18, 40, 65]       optional: the edges of histogram bins; "10:90:5" is from 10 to 90 in steps of 5
#   time_grid = "90:1800:90"  optional: the times at which survival curves may step; each adds noise
# Both may have `missing` codes, such as [-9, "unknown"]. Any value that doesn't fit its column is missing too.
# To compute a column from others, add a table such as:
#   [columns.bmi]
#   expression = "weight / (height / 100)^2"
#   range = [10, 70]"""
_ROW_UNIT = "# Epsilon covers one row. If a person can have several, draft the study with --unit COLUMN."
_ABOUT = """\
# To tell approvers who is responsible, add a table [about] with any of investigator, contact, ethics_reference and
# description. They can never be erased from the ledger, so prefer an office to a person."""
_COHORTS = """\
# A query uses one cohort: by default, the one that has R's complete cases of its columns.
# If two differ by fewer than k of a site's rows, that site trims the later one. For a subgroup, add a line such as:
#   older_women = { where = ["age >= 65", "sex == 'Female'"], complete = ["weight"] }
[cohorts]"""
_OPEN = """\
# A column with `open = true` gains the other levels that the owners have, when they approve.
"""
_FREE_COHORTS = """\
# A query uses its own complete cases, and may have --where. To name a subgroup for --cohort, add a line such as:
#   older_women = { where = ["age >= 65", "sex == 'Female'"] }
[cohorts]"""
_COHORT_HEADINGS: Final = {"guarded": _COHORTS, "exact": _OPEN + _FREE_COHORTS, "private": _FREE_COHORTS}


class StudyFileError(ExplainedError):
    """The study file is invalid."""


def _one_line(text: str) -> str:
    if not text.isprintable() or not text.strip():
        raise ValueError(Message.of("must be one line of printable text"))
    return text


def _org(name: str) -> str:
    if not is_org_id(name):
        raise ValueError(Message.of("{name!r} is not a valid organisation name", name=name))
    return name


def _kind(name: str) -> str:
    if name not in KINDS:
        raise ValueError(str(unknown("query", name, tuple(KINDS))))
    return name


_Orgs = tuple[Annotated[str, AfterValidator(_org)], ...]


class StudyFile(Strict):
    """A study, in TOML. `lepton study new` drafts one. The keys of the plan are at the top level too."""

    name: Annotated[str, Field(max_length=NAME_CHARACTERS_MAX), AfterValidator(_one_line)]
    """The name that members see when they are asked to approve the study."""
    purpose: Annotated[str, Field(max_length=PURPOSE_CHARACTERS_MAX), AfterValidator(_one_line)]
    """What the results are for. Granted data can only be used if the grant's purpose matches exactly."""
    owners: _Orgs = Field(default=(), max_length=OWNERS_MAX)
    """The members with data. Default: all."""
    analysts: _Orgs = Field(default=(), max_length=ANALYSTS_MAX)
    """The members that may query. Default: the proposer."""
    queries: tuple[Annotated[str, AfterValidator(_kind)], ...] = tuple(KINDS)
    """The kinds of queries that daemons approve without a person. Default: all that the study can answer."""
    quota: int = Field(default=QUOTA, ge=1, le=QUOTA_MAX, strict=True)
    """The number of queries, including blocked ones."""
    expires: datetime.date
    """The last day on which queries are accepted, in UTC."""
    accept_header: StrictBool = False
    """Publish column names that look like values. See docs/formats.md#keep-the-header."""
    keep_until: KeepUntil = None
    """The last day on which members keep this version's results.
    See docs/stopping.md#delete-a-job-or-study."""
    confirmed_public: StrictBool = False
    """Whether the plan's columns, ranges, levels, missing codes and cohorts are public. A private study needs true."""
    about: AboutTable = AboutTable()
    """The investigator, a contact, an ethics reference and a description."""
    plan: Plan
    """Not a key itself: write the plan's keys at the top level."""

    def terms(self, members: Iterable[OrgId], proposer: OrgId, amends: Digest | None = None) -> StudyTerms:
        """The proposal for the ledger. Raises `AnalyticsError` if the plan is too large."""
        return StudyTerms(
            name=self.name,
            purpose=self.purpose,
            owners=tuple(sorted({OrgId(name) for name in self.owners or members})),
            analysts=tuple(sorted({OrgId(name) for name in self.analysts or (proposer,)})),
            kinds=tuple(sorted(set(self.queries))),
            quota=self.quota,
            expires_ms=((self.expires - _EPOCH).days + 1) * DAY_MS,
            plan=encode_plan(self.plan),
            amends=amends,
        )


def new_study(
    name: str,
    draft: "Draft",
    owners: Sequence[str],
    analysts: Sequence[str],
    today: datetime.date,
    purpose: str = DEFAULT_PURPOSE,
) -> StudyFile:
    """A study with default terms. Raises `StudyFileError`."""
    name = name[:NAME_CHARACTERS_MAX]
    terms = {"name": name, "purpose": purpose, "owners": owners, "analysts": analysts, "expires": today + TERM}
    return _validated(terms, draft.plan)


def from_terms(terms: StudyTerms, about: Mapping[str, str] | None = None, keep_until: str | None = None) -> StudyFile:
    """The file of a study on the ledger. Raises `AnalyticsError` and `StudyFileError`."""
    plan = decode_plan(terms.plan)
    fields = {
        "name": terms.name,
        "purpose": terms.purpose,
        "owners": terms.owners,
        "analysts": terms.analysts,
        "queries": [kind for kind in KINDS if kind in terms.kinds],
        "quota": terms.quota,
        "about": dict(about or {}),
        "keep_until": keep_until,
        "confirmed_public": plan.disclosure == "private",
        "expires": _EPOCH + datetime.timedelta(days=(terms.expires_ms - 1) // DAY_MS),
    }
    return _validated(fields, plan)


def read_study_file(path: Path) -> StudyFile:
    """Raises `StudyFileError`, which names the key."""
    try:
        content = read_config(path)
        fields = parse_toml(content.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        raise StudyFileError(not_utf_8(path, error)) from error
    except OSError as error:
        raise StudyFileError(f"cannot read {path}: {error.strerror}") from error
    except OversizedError as error:
        raise StudyFileError(Message.of("{path} {error}", path=path, error=error)) from error
    except ValueError as error:
        raise StudyFileError(
            Message.of(
                "{path} is not valid TOML: {error}. `{lepton study new}` drafts a study file", path=path, error=error
            )
        ) from error
    try:
        return study_from(fields)
    except (AnalyticsError, StudyFileError) as error:
        raise StudyFileError(Message.of("{path}: {error}", path=path, error=error)) from error


def study_from(fields: dict[str, Any]) -> StudyFile:
    """The study in a parsed file, which this consumes. Raises `AnalyticsError` and `StudyFileError`."""
    plan_keys = (*Plan.model_fields, "derived")
    _require_known("", fields, [*(key for key in StudyFile.model_fields if key != "plan"), *plan_keys])
    is_exclusive_written = "exclusive" in fields
    plan = _plan({key: fields.pop(key) for key in plan_keys if key in fields})
    study = _validated(fields, plan)
    if plan.disclosure != "guarded" and plan.exclusive and is_exclusive_written:
        raise StudyFileError(
            Message.of(
                "only a guarded study can be exclusive, but this one is {mode}: remove `exclusive = true`",
                mode=plan.disclosure,
            )
        )
    if plan.disclosure == "private" and not study.confirmed_public:
        raise StudyFileError(
            Message.of(
                "all members can read a private study's plan without noise, and a draft takes its ranges, levels "
                "and missing codes from your rows. Replace them with public ones, or check that they are public. "
                "Then set confirmed_public = true at the top of the file"
            )
        )
    return study


def study_text(study: StudyFile, draft: "Draft | None" = None) -> str:
    """The commented file. `read_study_file` returns the same study for it."""
    blocks = [_head(study)]
    for name, column in study.plan.columns.items():
        fields = declared_fields(study.plan, name) if column.expression else column.model_dump(exclude_defaults=True)
        if draft and name in draft.unfilled:
            fields[draft.unfilled[name]] = FILL_IN
        remarks = _comment(draft.comments[name]) if draft and name in draft.comments else []
        lines = [_column_line(key, value) for key, value in fields.items()]
        blocks.append("\n".join([f"[columns.{toml_key(name)}]", *remarks, *lines]))
    if draft and draft.left_out:
        blocks.append("\n".join(_left_out_lines(draft.left_out)))
    cohorts = [f"{toml_key(name)} = {_cohort_text(cohort)}" for name, cohort in study.plan.cohorts.items()]
    about = [setting(key, text) for key, text in study.about.model_dump(exclude_defaults=True).items()]
    blocks.append("\n".join(["[about]", *about]) if about else _ABOUT)
    heading = _COHORT_HEADINGS[study.plan.disclosure]
    return "\n\n".join([*blocks, "\n".join([heading, *cohorts])]) + "\n"


def _left_out_lines(left_out: Mapping[str, str]) -> list[str]:
    lines = []
    for name, why in list(left_out.items())[:_LEFT_OUT_NAMED_MAX]:
        lines += _comment(f"Left out {name[:_LINE_CHARACTERS_MAX]!r}: {why}")
    if len(left_out) > _LEFT_OUT_NAMED_MAX:
        lines += _comment(f"Further columns that are left out: {len(left_out) - _LEFT_OUT_NAMED_MAX:,}")
    return lines


def _head(study: StudyFile) -> str:
    plan = study.plan
    fields = study.model_dump(exclude={"plan", "about"}) | plan.model_dump(exclude={"columns", "cohorts"})
    values = {key: _value(value) for key, value in fields.items() if value is not None}
    values["keep_until"] = f"\nkeep_until = {study.keep_until}  # then members purge it" if study.keep_until else ""
    values["accept_header"] = "\naccept_header = true" if study.accept_header else ""
    values["unit"] = f"unit = {values['unit']}  # epsilon covers all of a person's rows" if plan.unit else _ROW_UNIT
    # The default is only described, in a comment.
    values["exclusive"] = _EXCLUSIVE if plan.exclusive else _NOT_EXCLUSIVE
    values["complete_cases"] = _COMPLETE_CASES if plan.complete_cases else ""
    small_counts = _SMALL_COUNTS_PRINTED if plan.print_small_counts else _SMALL_COUNTS_HIDDEN
    values["print_small_counts"] = f"\n{small_counts}" if plan.disclosure == "exact" else ""
    return f"{_TERMS}\n{_PRIVATE_RULES if plan.disclosure == 'private' else _RULES}".format_map(values)


def _validated(terms: Mapping[str, Any], plan: Plan) -> StudyFile:
    queries = tuple(PRIVATE_KINDS if plan.disclosure == "private" else KINDS)
    try:
        return StudyFile.model_validate({"queries": queries, **terms, "plan": plan})
    except ValidationError as error:
        raise StudyFileError(Message.of("invalid study: {error}", error=describe_errors(error))) from error


def _plan(fields: dict[str, Any]) -> Plan:
    """Expand the file's short forms. Anything of the wrong type is left for the plan's own validation."""
    columns, cohorts = fields.setdefault("columns", {}), fields.setdefault("cohorts", {"all": {}})
    _merge_derived(columns, fields.pop("derived", {}))
    _require_filled(columns)
    for name, column in _tables(columns):
        _require_known(f"columns.{name}: ", column, _COLUMN_KEYS)
        if "levels" in column or not column.get("expression"):
            column.setdefault("kind", "categorical" if "levels" in column else "numeric")
        if column.get("kind") == "categorical" and (extra := column.keys() - CategoricalColumn.model_fields.keys()):
            raise StudyFileError(
                Message.of(
                    "columns.{name}: `{key}` is for numeric columns: remove it, or `levels`", name=name, key=min(extra)
                )
            )
        for key in ("levels", "missing"):
            if isinstance(column.get(key), list):
                column[key] = [_as_text(value) for value in column[key]]
        for key in ("cuts", "time_grid"):
            try:
                column |= {key: parse_grid(column[key])} if isinstance(column.get(key), str) else {}
            except AnalyticsError as error:
                raise StudyFileError(
                    Message.of("columns.{name}.{key}: {error}", name=name, key=key, error=error)
                ) from error
    for name, cohort in _tables(cohorts):
        _require_known(f"cohorts.{name}: ", cohort, Cohort.model_fields)
        cohort |= {key: [value] for key, value in cohort.items() if isinstance(value, str)}
    plan = parse_with_derived(fields)
    encode_plan(plan)
    return plan


def _require_filled(columns: object) -> None:
    advice = []
    for key, example in (("levels", '["no", "yes"]'), ("range", "[0, 120]")):
        if names := [name for name, column in _tables(columns) if column.get(key) == FILL_IN]:
            advice.append(
                Message.of(
                    "write the `{key}` of {names}, such as {example}", key=key, names=listed(names), example=example
                )
            )
    if advice:
        raise StudyFileError(
            Message.error(
                "draft-unfilled",
                'the draft still has "{marker}": {advice}. Or delete those columns, also from the cohorts',
                marker=FILL_IN,
                advice=Message(", and ").join(advice),
            )
        )


def _merge_derived(columns: object, derived: object) -> None:
    """`[derived]` is short for the `expression` of each column. They are computed in its order."""
    if not isinstance(derived, dict) or not all(isinstance(text, str) and text for text in derived.values()):
        raise StudyFileError(
            Message.of('derived: write each column as NAME = "EXPRESSION", and put the table at the end')
        )
    for name, text in derived.items():
        if isinstance(columns, dict) and isinstance(columns.get(name, {}), dict):
            if "expression" in columns.get(name, {}):
                raise StudyFileError(
                    Message.of("derived.{name}: columns.{name} has an expression too: remove one", name=name)
                )
            columns[name] = {**columns.pop(name, {}), "expression": text}


def _tables(value: object) -> list[tuple[str, dict[str, Any]]]:
    return [(name, own) for name, own in value.items() if isinstance(own, dict)] if isinstance(value, dict) else []


def _require_known(where: str, table: Mapping[str, Any], keys: Iterable[str]) -> None:
    known = list(keys)
    for key, value in table.items():
        if key not in known:
            dotted = " " + Message.of("A name with a dot needs quotes.") if where and isinstance(value, dict) else ""
            raise StudyFileError(Message(where, str(unknown("key", key, known)), dotted))


def _as_text(value: object) -> object:
    return str(value).upper() if isinstance(value, bool) else str(value) if isinstance(value, int | float) else value


def _column_line(key: str, value: Any) -> str:
    short = grid_text(value) if key in ("cuts", "time_grid") else None
    return f"{key} = {_value(short or value)}"


def _cohort_text(cohort: Cohort) -> str:
    pairs = [f"{key} = {_value(value)}" for key, value in cohort.model_dump(exclude_defaults=True).items()]
    return f"{{ {', '.join(pairs)} }}" if pairs else "{}"


def _value(value: object) -> str:
    if isinstance(value, tuple):
        items = [_value(item) for item in value]
        if len(line := ", ".join(items)) <= _LINE_CHARACTERS_MAX:
            return f"[{line}]"
        return "[\n" + "".join(f"  {item},\n" for item in items) + "]"
    return to_toml(value).removesuffix(".0")


def _comment(text: str) -> list[str]:
    return comment(text, width=_LINE_CHARACTERS_MAX + len("# "))
