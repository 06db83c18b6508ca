"""Compares a study with the versions that this member approved before, and carries their choices over."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any

from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import Plan
from node.app.authoring.files.plan_changes import changes, was
from node.app.consent.entries.approvals import family_of, has_other_terms, name_of, options_of
from node.app.consent.entries.shown import Shown, id_in
from node.app.daemon.studies.table_uses import TableUse
from node.app.folder.selections import Selection
from node.app.folder.study_choices import CODES, DROPS, StudyChoices, flag_of
from node.app.text.keep_until import last_day
from node.app.text.timestamps import iso
from node.app.text.words import word
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import OrgId
from node.core.permits import Kind, Permit
from node.edge.rpc.study_shapes import StudyComparison
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.about import CHARACTERS_MAX, texts_of
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView


@dataclass(frozen=True, slots=True)
class Earlier:
    """One of this member's permits for a version of the study."""

    version: StudyView
    selection: Selection
    stored: StudyChoices
    is_stopped: bool
    has_queries: bool

    @property
    def columns(self) -> Collection[str]:
        """The names in its plan."""
        return plan_of(self.version).columns

    @property
    def is_void(self) -> bool:
        """Whether it was taken back before the version took effect."""
        has_begun = self.has_queries or len(self.version.approvals) >= len(self.version.terms.owners)
        return self.is_stopped and not has_begun


def permitted_versions(shown: Shown, study: StudyView) -> list[StudyView]:
    """The versions with a permit before this one's approval, newest first, with the terms that the journal has."""
    if study.terms.amends is None:
        return []
    family = family_of(shown.journal, study)
    versions = []
    for permit in shown.journal.permits(Kind.STUDY, stopped=True):
        if permit.name == name_of(study):
            if study.approval_of(shown.org) is not None:
                break
        elif permit.family in ("", family) and (version := _version_of(shown, permit, study)) is not None:
            versions.append(version)
    return versions[::-1]


def _version_of(shown: Shown, permit: Permit, study: StudyView) -> StudyView | None:
    id_ = id_in(permit.name.subject)
    own = options_of(permit)
    version = studies.study(view(shown.state, studies.CONTRACT), id_)
    if own.study is None:
        # It was imported without its ledger.
        if version is None or version.origin != study.origin or has_other_terms(shown.journal, version):
            return None
        return version
    if version is None or version.terms != own.study:
        version = replace(study, id=id_, terms=own.study, added_levels=(), ended_by=None)
    return replace(version, about=own.about)


def lost_versions(shown: Shown, study: StudyView, earlier: Sequence[Earlier]) -> list[StudyView]:
    """The versions that the ledger shows as approved after the last readable permit, such as after a backup."""
    recorded = {each.version.id for each in earlier}
    own = studies.studies_of(view(shown.state, studies.CONTRACT), shown.org)
    approved = [other for other in own if other.origin == study.origin and other.approval_of(shown.org)]
    if study.id in recorded:
        return []
    return list(takewhile(lambda other: other.id not in recorded, approved))


def later_approval(state: StateReader, org: OrgId, study: StudyView) -> StudyView | None:
    """A version that was proposed after this one, and that the member has approved.

    The ledger keeps the order of proposals but not of approvals, so an owner approves versions only in that order.
    """
    later = takewhile(lambda other: other.id != study.id, studies.studies_of(view(state, studies.CONTRACT), org))
    return next((other for other in later if other.origin == study.origin and other.approval_of(org)), None)


def later_refresh(state: StateReader, org: OrgId, study: StudyView) -> StudyView | None:
    """The newest refresh that has replaced this one, and that awaits the member."""
    later = takewhile(lambda other: other.id != study.id, studies.studies_of(view(state, studies.CONTRACT), org))
    waiting = (other for other in later if other.origin == study.origin and org in other.waiting_for)
    return next((other for other in waiting if other.is_refresh), None) if study.is_refresh else None


def open_version(state: StateReader, org: OrgId, study: StudyView) -> StudyView | None:
    """The newest version of one of the member's studies that is proposed or active."""
    versions = (one for one in studies.studies_of(view(state, studies.CONTRACT), org) if one.origin == study.origin)
    return next((one for one in versions if one.state in (StudyState.PROPOSED, StudyState.ACTIVE)), None)


def comparisons(shown: Shown, study: StudyView) -> list[StudyComparison]:
    """An amendment's changes to its `_baseline`, after those to the later versions that the member may have in mind.

    These are the last one that it approved and the amended one, if it has ended them.
    """
    permitted = permitted_versions(shown, study)
    if (baseline := _baseline(shown, study, permitted)) is None:
        return []
    ended = takewhile(lambda version: version.id != baseline.id, permitted)
    versions = [version for place, version in enumerate(ended) if place == 0 or version.id == study.terms.amends]
    return [
        {
            "study": version.id.hex(),
            "ended": version.ended_by == shown.org,
            "changes": [list(row) for row in _differences(version, study)],
        }
        for version in (*versions, baseline)
    ]


def _baseline(shown: Shown, study: StudyView, permitted: Sequence[StudyView]) -> StudyView | None:
    """For an owner, the last version that it has approved and not ended, or the first. For others, the amended one."""
    if study.terms.amends is None:
        return None
    first = study.origin if shown.org in study.terms.owners else study.terms.amends
    for version in permitted:
        if version.ended_by != shown.org or version.id == first:
            return version
    return studies.study(view(shown.state, studies.CONTRACT), first) or next(iter(permitted), None)


def _differences(old: StudyView, new: StudyView) -> list[tuple[str, str]]:
    before, after = _terms(old), _terms(new)
    rows = [(word(label), was(text, before[label])) for label, text in after.items() if text != before[label]]
    try:
        return [*rows, *changes(plan_of(old), plan_of(new))]
    except AnalyticsError:
        return [*rows, (word("plan"), Message.of("cannot be compared, because one of the two is invalid"))]


def carried_choices(earlier: Sequence[Earlier], plan: Plan) -> Choices:
    """The choices of the last permit, for the columns of `plan`. `earlier` is newest first.

    A column that it lacks takes those of the last permit that had it, under any spelling. A stopped permit's
    omissions count, but not its --include or its acceptance of exact results.
    """
    records = [(each, each.columns, each.stored.parsed) for each in earlier]
    fields: dict[str, Any] = {name: {} for name in CODES} | {name: [] for name in ("omit", *DROPS)}
    for column in plan.columns:
        is_read = False
        for each, columns, choices in records:
            if not (names := [column] if column in columns else spellings([column], columns)):
                continue
            if column not in fields["omit"] and any(name in choices.omit for name in names):
                fields["omit"].append(column)
            if not is_read and not each.is_void:
                _carry_reading(fields, column, names, choices)
                is_read = True
            if not each.is_stopped:
                break
    if (last := last_standing(earlier)) is not None:
        fields["trim_cohorts"] = last.stored.parsed.trim_cohorts
        fields["accept_exact"] = last.stored.parsed.accept_exact and not last.is_stopped
    return Choices.model_validate(fields)


def _carry_reading(fields: dict[str, Any], column: str, names: Sequence[str], choices: Choices) -> None:
    for field in CODES:
        if codes := [code for name in names for code in getattr(choices, field).get(name, ())]:
            fields[field][column] = codes
    for field in DROPS:
        if any(name in getattr(choices, field) for name in names):
            fields[field].append(column)


def last_standing(earlier: Sequence[Earlier]) -> Earlier | None:
    """The permit from which an amendment starts."""
    return next((each for each in earlier if not each.is_void), None)


def omission_notes(earlier: Sequence[Earlier], plan: Plan, omit: Collection[str]) -> list[str]:
    """What omitting columns, or changing that choice after the queries of earlier versions, can reveal."""
    changed: set[str] = set()
    for old in (each for each in earlier if each.has_queries):
        switched = {*spellings(old.stored.parsed.omit, plan.columns)} ^ {*omit}
        changed |= {name for name in switched if name in old.columns or spellings([name], old.columns)}
    risk = "your own sums despite the masks, even counts below k"
    template = "a query of an omitted column lacks your rows, so comparing it with others can reveal {risk}"
    notes = [Message.finding("omission-reveals-sums", template, risk=risk)]
    warning = Message.finding(
        "omissions-changed",
        "you change whether you omit {columns}, after the study has had queries. Repeating one of them can "
        "reveal {risk}. To avoid that, keep your earlier choice, or withdraw",
        columns=listed(sorted(changed)),
        risk=risk,
    )
    if changed:
        return [warning]
    return notes if omit else []


def why_omissions_unclear(earlier: Sequence[Earlier], plan: Plan, decided: Collection[str]) -> str:
    """What the owner must decide if a column that it omitted may have returned under a new name, in a new table.

    `earlier` is newest first, and `decided` has the columns that this approval omits or includes.
    """
    known: set[str] = set()
    gone: list[str] = []
    for old in earlier:
        omitted = [name for name in old.stored.parsed.omit if name not in known and not spellings([name], plan.columns)]
        gone += [name for name in omitted if name not in gone]
        # A stopped permit may have included the renamed column by mistake, unless it also had the old one.
        if omitted or not old.is_stopped:
            known.update(old.columns)
    if not gone:
        return ""
    new = [name for name in plan.columns if name not in known and name not in decided and not spellings([name], known)]
    if not new:
        return ""
    return Message.error(
        "omissions-unclear",
        "you omitted {columns}, which this version lacks, and it has new columns. For each of them, pass {--omit} if "
        "it has the same values, or else {--include}: {options}",
        columns=", ".join(gone),
        options=_omit_or_include(new),
    )


def why_undecided(others: Iterable[TableUse], plan: Plan, decided: Collection[str]) -> str:
    """What the owner must decide about the columns that it omits from `others`, which are studies of the same table."""
    for use in others:
        omitted = () if use.stored is None else spellings(use.stored.parsed.omit, plan.columns)
        if names := [name for name in omitted if name not in decided]:
            return Message.error(
                "omissions-undecided",
                "you omit {columns} of this table in study {study}, and this study amends a version that you have not "
                "approved. For each of them, pass {--omit}, or else {--include}: {options}",
                columns=", ".join(names),
                study=use.study.hex()[:8],
                options=_omit_or_include(names),
            )
    return ""


def _omit_or_include(columns: Iterable[str]) -> Message:
    """Both remedies for each column. They have the same value, so the text writes out only --omit."""
    return Message(" ").join(Message(Message.remedy("omit", name), kind="remedy", name="include") for name in columns)


def separate_study_notes(others: Sequence[TableUse]) -> list[str]:
    """For an amendment that the owner could mistake for a version of `others`, which are studies of the same table."""
    if not others:
        return []
    ids = ", ".join(dict.fromkeys(use.study.hex()[:8] for use in others))
    return [
        Message.finding(
            "separate-study",
            "this is not a version of your other studies of this table ({studies}). It shares no options or limits "
            "with them, and withdrawing from them doesn't end it",
            studies=ids,
        )
    ]


def lost_drops(choices: Choices, plan: Plan) -> list[str]:
    """The options that drop rows by a column that the plan no longer has. Those rows would return."""
    return [
        option(flag_of(field), name)
        for field in DROPS
        for name in getattr(choices, field)
        if not spellings([name], plan.columns)
    ]


def merged(earlier: Choices, added: Choices) -> Choices:
    """Both sets of choices."""
    fields: dict[str, Any] = {
        "trim_cohorts": earlier.trim_cohorts if added.trim_cohorts is None else added.trim_cohorts,
        "accept_exact": earlier.accept_exact or added.accept_exact,
    }
    for field in CODES:
        old, new = getattr(earlier, field), getattr(added, field)
        fields[field] = {name: tuple(dict.fromkeys([*old.get(name, ()), *new.get(name, ())])) for name in old | new}
    for field in ("omit", *DROPS):
        fields[field] = tuple(dict.fromkeys([*getattr(earlier, field), *getattr(added, field)]))
    return Choices.model_validate(fields)


def spellings(names: Collection[str], columns: Iterable[str]) -> list[str]:
    """The columns that could be read from the same column of a table as one of `names`."""
    if not names:
        return []
    # Imported lazily: loads pyarrow, which an idle daemon doesn't need.
    from node.tables.matching import match_names

    return [column for column in columns if any(match_names([name], [column]) for name in names)]


def _terms(study: StudyView) -> dict[str, str]:
    terms = study.terms
    return {
        "name": terms.name,
        "purpose": terms.purpose,
        "data owners": ", ".join(terms.owners),
        "analysts": ", ".join(terms.analysts),
        "automatic queries": ", ".join(terms.kinds) or Message.of("none"),
        "quota": Message.of("{count:,} queries", count=terms.quota),
        "expires": iso(terms.expires_ms),
        "keep this version until": last_day(study.about) or Message.of("no limit"),
        **{name.replace("_", " "): texts_of(study.about).get(name, "none") for name in CHARACTERS_MAX},
    }
