"""Compares a study with the versions that this member approved before, and carries their choices over."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import takewhile
from typing import Any

from node.analytics.data.choices import Choices, option
from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import listed
from node.analytics.spec.plan import Plan
from node.authoring.files.plan_changes import changes
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.common.timestamps import iso
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.about import About
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.operator.study_shapes import StudyComparison

_CODES = ("missing", "real")
_DROPS = ("drop_incomplete", "drop_undeclared")

Records = Mapping[Digest, tuple[Plan, Choices]]
"""The plan and this member's choices in each version."""


def approved_versions(state: StateReader, org: OrgId, study: StudyView) -> list[StudyView]:
    """The versions that the member approved before this one, newest first. Amendments may branch."""
    if study.terms.amends is None:
        return []
    is_decided = study.approval_of(org) is not None
    return [
        other
        for other in studies.studies_of(view(state, studies.CONTRACT), org)
        if other.origin == study.origin and other.id != study.id and other.approval_of(org) is not None
        if not is_decided or other.proposed <= study.proposed
    ]


def standing_versions(state: StateReader, org: OrgId, study: StudyView) -> list[StudyView]:
    """The `approved_versions`, except those that the member refused or withdrew from before they took effect."""
    return [
        version
        for version in approved_versions(state, org, study)
        if version.ended_by != org or len(version.approvals) == len(version.terms.owners)
    ]


def accepted_versions(state: StateReader, org: OrgId, study: StudyView) -> list[StudyView]:
    """The `approved_versions` that the member never ended.

    Even one that took effect may have been refused before: the ledger doesn't show how long a refusal was pending.
    """
    return [version for version in approved_versions(state, org, study) if version.ended_by != org]


def later_approval(state: StateReader, org: OrgId, study: StudyView) -> StudyView | None:
    """A version that was proposed after this one, and that the member has approved.

    The ledger keeps the order of proposals but not of approvals, so an owner approves versions only in that order.
    """
    later = takewhile(lambda other: other.id != study.id, studies.studies_of(view(state, studies.CONTRACT), org))
    return next((other for other in later if other.origin == study.origin and other.approval_of(org)), None)


def comparisons(state: StateReader, org: OrgId, study: StudyView) -> list[StudyComparison]:
    """An amendment's changes to its `_baseline`, after those to the later versions that the member may have in mind.

    These are the last one that it approved and the amended one, if it has ended them.
    """
    if (baseline := _baseline(state, org, study)) is None:
        return []
    ended = takewhile(lambda version: version.id != baseline.id, approved_versions(state, org, study))
    versions = [version for place, version in enumerate(ended) if place == 0 or version.id == study.terms.amends]
    return [
        {
            "study": version.id.hex(),
            "ended": version.ended_by == org,
            "changes": [list(row) for row in _differences(version, study)],
        }
        for version in (*versions, baseline)
    ]


def _baseline(state: StateReader, org: OrgId, study: StudyView) -> StudyView | None:
    """For an owner, the last of its `accepted_versions`, or else the first version. For others, the amended one."""
    if study.terms.amends is None:
        return None
    if approved := accepted_versions(state, org, study):
        return approved[0]
    return studies.study(
        view(state, studies.CONTRACT), study.origin if org in study.terms.owners else study.terms.amends
    )


def _differences(old: StudyView, new: StudyView) -> list[tuple[str, str]]:
    before, after = _terms(old), _terms(new)
    rows = [(label, f"{text} (was: {before[label]})") for label, text in after.items() if text != before[label]]
    try:
        return [*rows, *changes(plan_of(old), plan_of(new))]
    except AnalyticsError:
        return [*rows, ("plan", "cannot be compared, because one of the two is invalid")]


def carried_choices(earlier: Sequence[tuple[Plan, Choices]], plan: Plan) -> Choices:
    """Earlier choices, newest first, for the columns of `plan`.

    Each column takes those of the last version that had it under any spelling, even if a later version removed it.
    """
    fields: dict[str, Any] = {name: {} for name in _CODES} | {name: [] for name in ("omit", *_DROPS)}
    for column in plan.columns:
        for old, choices in earlier:
            if names := [column] if column in old.columns else spellings([column], old.columns):
                for field in _CODES:
                    if codes := [code for name in names for code in getattr(choices, field).get(name, ())]:
                        fields[field][column] = codes
                for field in ("omit", *_DROPS):
                    if any(name in getattr(choices, field) for name in names):
                        fields[field].append(column)
                break
    return Choices.model_validate(fields | {"trim_cohorts": earlier[0][1].trim_cohorts if earlier else None})


def carried_omissions(state: StateReader, org: OrgId, study: StudyView, records: Records) -> tuple[str, ...]:
    """The columns that an approval of an amendment omits by default. Raises `AnalyticsError` for an invalid plan.

    An approval that was taken back can add to them, but its --include no longer counts.
    """
    omitted: list[str] = []
    for versions in (standing_versions, approved_versions, accepted_versions):
        history = [records[version.id] for version in versions(state, org, study) if version.id in records]
        omitted += carried_choices(history, plan_of(study)).omit
    return tuple(dict.fromkeys(omitted))


def omission_notes(versions: Sequence[StudyView], records: Records, plan: Plan, omit: Collection[str]) -> list[str]:
    """What omitting columns, or changing that choice after the queries of earlier versions, can reveal."""
    changed: set[str] = set()
    for old, choices in (records[version.id] for version in versions if version.asked and version.id in records):
        switched = {*spellings(choices.omit, plan.columns)} ^ {*omit}
        changed |= {name for name in switched if name in old.columns or spellings([name], old.columns)}
    risk = "your own sums despite the masks, even counts below k"
    notes = [f"a query of an omitted column lacks your rows, so comparing it with others can reveal {risk}"]
    warning = (
        f"WARNING: you change whether you omit {listed(sorted(changed))}, after the study has had queries. Repeating "
        f"one of them can reveal {risk}. To avoid that, keep your earlier choice, or withdraw"
    )
    return [warning] if changed else notes if omit else []


def carries_acceptance(standing: Sequence[StudyView], accepted: Sequence[StudyView], records: Records) -> bool:
    """Whether the member's last approval accepted exact results, and it has not withdrawn from that version since."""
    is_last = bool(standing and accepted) and standing[0].id == accepted[0].id and standing[0].id in records
    return is_last and records[standing[0].id][1].accept_exact


def unrecorded_versions(versions: Sequence[StudyView], recorded: Collection[Digest], plan: Plan) -> Iterator[StudyView]:
    """The versions, given newest first, whose record is lost although no later one has replaced its choices."""
    undecided = set(plan.columns)
    for version in versions:
        if version.id in recorded:
            undecided -= set(plan_of(version).columns)
        elif spellings(undecided, plan_of(version).columns):
            yield version


def why_omissions_unclear(earlier: Sequence[tuple[Plan, Choices]], plan: Plan, decided: Collection[str]) -> str:
    """What the owner must decide if a column that it omitted may have returned under a new name, in a new table.

    `earlier` is newest first, and `decided` has the columns that this approval omits or includes.
    """
    known: set[str] = set()
    gone = []
    for old, choices in earlier:
        gone += [name for name in choices.omit if name not in known and not spellings([name], plan.columns)]
        known.update(old.columns)
    if not gone:
        return ""
    new = [name for name in plan.columns if name not in known and name not in decided and not spellings([name], known)]
    if not new:
        return ""
    return (
        f"you omitted {', '.join(gone)}, which this version lacks, and it has new columns. For each of them, pass "
        f"--omit if it has the same values, or else --include: {' '.join(option('--omit', name) for name in new)}"
    )


def lost_drops(choices: Choices, plan: Plan) -> list[str]:
    """The options that drop rows by a column that the plan no longer has. Those rows would return."""
    return [
        option(_flag(field), name)
        for field in _DROPS
        for name in getattr(choices, field)
        if not spellings([name], plan.columns)
    ]


def merged(earlier: Choices, added: Choices) -> Choices:
    """Both sets of choices."""
    fields: dict[str, Any] = {
        "trim_cohorts": earlier.trim_cohorts if added.trim_cohorts is None else added.trim_cohorts,
        "accept_exact": earlier.accept_exact or added.accept_exact,
    }
    for field in _CODES:
        old, new = getattr(earlier, field), getattr(added, field)
        fields[field] = {name: tuple(dict.fromkeys([*old.get(name, ()), *new.get(name, ())])) for name in old | new}
    for field in ("omit", *_DROPS):
        fields[field] = tuple(dict.fromkeys([*getattr(earlier, field), *getattr(added, field)]))
    return Choices.model_validate(fields)


def spellings(names: Collection[str], columns: Iterable[str]) -> list[str]:
    """The columns that could be read from the same column of a table as one of `names`."""
    if not names:
        return []
    # Imported lazily: loads pyarrow, which an idle daemon doesn't need.
    from node.tables.matching import match_names

    return [column for column in columns if any(match_names([name], [column]) for name in names)]


def as_options(choices: Choices, read_as: Sequence[str]) -> list[str]:
    """The options of `lepton study approve` that make these choices."""
    codes = [(field, name, code) for field in _CODES for name, own in getattr(choices, field).items() for code in own]
    return [
        *(option(_flag(field), name) for field in ("omit", *_DROPS) for name in getattr(choices, field)),
        *(option(_flag(field), name, code) for field, name, code in codes),
        *(option("--read-as", hint) for hint in read_as),
        *(["--no-trim-cohorts"] if choices.trim_cohorts is False else []),
        *(["--accept-exact"] if choices.accept_exact else []),
    ]


def _flag(field: str) -> str:
    return f"--{field.replace('_', '-')}"


def _terms(study: StudyView) -> dict[str, str]:
    terms = study.terms
    return {
        "name": terms.name,
        "purpose": terms.purpose,
        "data owners": ", ".join(terms.owners),
        "analysts": ", ".join(terms.analysts),
        "automatic queries": ", ".join(terms.kinds) or "none",
        "quota": f"{terms.quota:,} queries",
        "expires": iso(terms.expires_ms),
        **{name.replace("_", " "): text or "none" for name, text in asdict(study.about or About()).items()},
    }
