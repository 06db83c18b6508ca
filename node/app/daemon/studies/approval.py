"""Prepares a study's approval: selects this member's data, checks it against the plan, and stores the choices."""

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import listed
from node.app.daemon.data_choice import DataChooser
from node.app.daemon.decisions.calls import data_decision, record_confirmation, titled
from node.app.daemon.studies.amendments import (
    Earlier,
    carried_choices,
    comparisons,
    last_standing,
    later_approval,
    lost_drops,
    lost_versions,
    merged,
    omission_notes,
    permitted_versions,
    spellings,
    why_omissions_unclear,
)
from node.app.daemon.studies.charges import budget_notes
from node.app.daemon.studies.data import StudyData
from node.app.daemon.studies.versions import (
    EXPOSURE,
    uncompared_warning,
    version_warning,
    versions_in_use,
    why_too_similar,
)
from node.app.folder.approved_data import ApprovedRows
from node.app.folder.commitments import SALT_BYTES, FileCommitment, commit_file
from node.app.folder.data_import import without_fingerprint
from node.app.folder.first_approvals import Decision
from node.app.folder.permits.approvals import find_options, name_of, read_selection
from node.app.folder.permits.reapprovals import why_other_data
from node.app.folder.permits.shown import Shown
from node.app.folder.permits.store import journal_of
from node.app.folder.selections import SelectedDataSet, fingerprint_of
from node.app.folder.settings import Folder
from node.app.folder.sign_off import SignOff
from node.app.folder.study_choices import StudyChoices, as_options
from node.app.folder.study_records import History, StudyRecords
from node.base.errors import describe_errors
from node.base.ports import Entropy, StateReader
from node.base.types import Digest, OrgId
from node.common.disclosures import EXACT_RISKS
from node.core.permits import Journal
from node.edge.vault.exclusions import retired_by
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import Used
from node.ledger.system import head
from node.ml.ports import LearnerError
from node.operator import OperatorRefusal, StudyOptions
from node.operator.study_shapes import StudyComparison, StudyReview
from node.programs.extra_files import digest_of

_VERSIONED = re.compile(r"(.+)@([0-9]{1,18})")
_COLUMNS = TypeAdapter(tuple[str, ...])
_CHOOSE_AGAIN = "to choose your data again, pass --data FILE or --dataset NAME"
_NOT_ACCEPTED = f"{' '.join(EXACT_RISKS)} To accept that, pass --accept-exact"


@dataclass(frozen=True, slots=True)
class _Chosen:
    """The data of an approval, and how it is read."""

    selection: FileCommitment | SelectedDataSet
    used: tuple[Used, ...]
    choices: Choices
    read_as: tuple[str, ...]
    notes: tuple[str, ...] = ()
    expected: Digest | None = None
    """The SHA-256 that a reused file must still have."""

    @property
    def name(self) -> str:
        return _name_of(self.selection)

    @property
    def commitment(self) -> Digest:
        commitment = self.selection.commitment if isinstance(self.selection, FileCommitment) else self.selection.root
        assert commitment is not None, "only old jobs lack the root"
        return commitment


class StudyApprovals:
    """Prepares one member's approvals of studies, one at a time. Methods raise `OperatorRefusal`."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        *,
        chooser: DataChooser,
        rows: ApprovedRows,
        records: StudyRecords,
        data: StudyData,
        entropy: Entropy,
    ) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._chooser = chooser
        self._rows = rows
        self._records = records
        self._data = data
        self._entropy = entropy
        self._lock = asyncio.Lock()

    async def review(self, study: StudyView, options: StudyOptions) -> StudyReview:
        """What an approval with these options would do. Nothing is stored."""
        async with self._preparing(study):
            return (await self._review(study, await self._choose(study, options)))[0]

    async def prepare(
        self, study: StudyView, options: StudyOptions, sign_off: SignOff
    ) -> tuple[studies.AddLevels, studies.Approve, tuple[str, ...]]:
        """Write the permit, and return the transactions with the notes for the operator. Raises `AwaitsSecond`."""
        async with self._preparing(study):
            chosen = await self._choose(study, options)
            review, stored = await self._review(study, chosen)
            if review["problems"]:
                raise OperatorRefusal("\n".join(review["problems"]))
            sign_off.require(_decision(study, options, chosen, stored), stored.notes)
            if study.approval_of(self._org) is not None:
                await asyncio.to_thread(record_confirmation, self._folder, sign_off, study, chosen.selection)
            await asyncio.to_thread(self._records.keep_approval, self._org, study, chosen.selection, stored)
        incomplete = tuple(review["incomplete"])
        levels = tuple((name, level) for name, own in review["levels"].items() for level in own)
        approve = studies.Approve(study.id, chosen.commitment, review["rows"], chosen.used, incomplete)
        return studies.AddLevels(study.id, levels), approve, stored.notes

    @asynccontextmanager
    async def _preparing(self, study: StudyView) -> AsyncIterator[None]:
        async with self._lock:
            self._require_awaited(self._study(study.id))
            try:
                yield
            except (AnalyticsError, LearnerError, OSError) as error:
                raise OperatorRefusal(str(error)) from error
            finally:
                await self._rows.release(study.id)

    def _require_awaited(self, study: StudyView) -> None:
        if self._org not in study.terms.owners:
            raise OperatorRefusal("only the study's data owners approve it; an analyst has nothing to do")
        if study.state not in (StudyState.PROPOSED, StudyState.ACTIVE):
            raise OperatorRefusal(f"the study has ended ({study.reason}); to list the others: lepton study list")
        if self._rows.is_unconfirmed(study.id):
            return
        if study.approval_of(self._org) is not None:
            raise OperatorRefusal(
                f"you have approved this study; to change your data or choices: lepton study amend {study.id.hex()[:8]}"
            )
        if (later := later_approval(self._state, self._org, study)) is not None:
            raise OperatorRefusal(
                f"you have approved a later version of this study, {later.id.hex()[:8]}; to return to this one, "
                f"propose it again: lepton study amend {study.id.hex()[:8]}"
            )

    async def _choose(self, study: StudyView, options: StudyOptions) -> _Chosen:
        fields = dict(options.choices)
        try:
            include = _COLUMNS.validate_python(fields.pop("include", ()))
            added = Choices.model_validate(fields)
        except ValidationError as error:
            raise OperatorRefusal(f"invalid choices: {describe_errors(error)}") from error
        plan = plan_of(study)
        for name in include:
            plan.column(name)
        earlier = await asyncio.to_thread(self._earlier, study)
        unrecorded = lost_versions(self._shown(), study, earlier)
        last = last_standing(earlier)
        carried = carried_choices(earlier, plan)
        hints = () if last is None else last.stored.read_as
        read_as = (*(hint for hint in hints if hint not in options.read_as), *options.read_as)
        lost = [] if last is None else lost_drops(last.stored.parsed, plan)
        if options.data or options.data_set:
            if why := why_omissions_unclear(earlier, plan, (*carried.omit, *added.omit, *include)):
                raise OperatorRefusal(why)
            # The other options describe the earlier table, and may not fit another.
            chosen = await self._select(study, options, merged(Choices(omit=carried.omit), added))
            if last is not None and without_fingerprint(chosen.name) == without_fingerprint(_name_of(last.selection)):
                chosen = replace(chosen, choices=merged(carried, added), read_as=read_as)
        else:
            last = _reusable(earlier, unrecorded, lost)
            chosen = await self._reuse(study, last, replace(options, read_as=read_as), merged(carried, added))
        # A plan may have two spellings of one column of the table.
        omitted = dict.fromkeys([*chosen.choices.omit, *spellings(chosen.choices.omit, plan.columns)])
        omit = tuple(name for name in omitted if name in added.omit or name not in include)
        # An acceptance that a guarded version stored would carry over to an exact one.
        accepts = chosen.choices.accept_exact and plan.disclosure == "exact"
        choices = chosen.choices.model_copy(update={"omit": omit, "accept_exact": accepts})
        before, now = [*as_options(carried, hints), *lost], as_options(choices, chosen.read_as)
        notes = [
            f"{label}: {' '.join(texts)}"
            for label, texts in (
                ("these options of your earlier approval still apply", [text for text in before if text in now]),
                ("WARNING: these options no longer apply", [text for text in before if text not in now]),
            )
            if texts
        ]
        notes += [
            f"WARNING: the record of your approval of study {version.id.hex()[:8]} is lost, so the options that you "
            "added there, such as --omit, no longer apply"
            for version in unrecorded
        ]
        if plan.disclosure == "guarded":
            notes += omission_notes(earlier, plan, omit)
        if last is not None and not (options.data or options.data_set):
            notes.append(f"reusing {chosen.name}, with which you approved study {last.version.id.hex()[:8]}")
        return replace(chosen, choices=choices, notes=tuple(notes))

    def omitted(self, study: StudyView) -> list[str]:
        """The columns that an amendment which awaits this member would omit, as it did before. Blocking."""
        if study.state is StudyState.PROPOSED and study.approval_of(self._org) is None:
            with suppress(AnalyticsError, OSError):
                return list(carried_choices(self._earlier(study), plan_of(study)).omit)
        return []

    def comparisons(self, study: StudyView) -> list[StudyComparison]:
        """An amendment's changes to what this member approved."""
        return comparisons(self._shown(), study)

    def _shown(self) -> Shown:
        return Shown(self._org, self._state, journal_of(self._folder).read())

    def _earlier(self, study: StudyView) -> list[Earlier]:
        """The readable permits from which an approval starts, newest first. A repeated one has its own. Blocking."""
        shown = self._shown()
        is_repeated = study.approval_of(self._org) is not None or bool(shown.journal.releases(name_of(study)))
        if is_repeated and (own := self._permit_of(shown.journal, study)):
            return [replace(own, is_stopped=False)]
        permits = [self._permit_of(shown.journal, version) for version in permitted_versions(shown, study)]
        return [permit for permit in permits if permit is not None]

    def _permit_of(self, journal: Journal, version: StudyView) -> Earlier | None:
        if (options := find_options(journal, version.id)) is not None:
            with suppress(AnalyticsError):
                stored = self._records.choices(version.id, options.fingerprint)
                return Earlier(version, options.selection, stored, journal.stop(name_of(version)) is not None)
        return None

    async def _select(self, study: StudyView, options: StudyOptions, choices: Choices) -> _Chosen:
        if options.data_set:
            versioned = _VERSIONED.fullmatch(options.data_set)
            data, number = (versioned[1], int(versioned[2])) if versioned else (options.data_set, None)
            if number is None and (own := study.approval_of(self._org)) is not None:
                number = await self._chooser.number_of(data, own.data)
            selection, used = await self._chooser.data_set(data, options.basis, study.terms.purpose, number)
            return _Chosen(selection, used, choices, options.read_as)
        name = self._chooser.name(options.data)
        path = self._chooser.file(name)
        if path.is_dir():
            raise OperatorRefusal(f"{options.data} is a folder, but a study needs one table")
        # Each attempt has its own salt, so the commitment on the ledger identifies its choices too.
        committed = await asyncio.to_thread(commit_file, path, name, self._entropy.bytes(SALT_BYTES))
        return _Chosen(committed, (), choices, options.read_as)

    async def _reuse(self, study: StudyView, earlier: Earlier, options: StudyOptions, choices: Choices) -> _Chosen:
        """Select exactly the data of an earlier approval."""
        match earlier.selection:
            case FileCommitment(path=path):
                options = replace(options, data=path)
            case SelectedDataSet(data=data, number=number):
                approval = earlier.version.approval_of(self._org)
                grants = [] if approval is None else [used.basis for used in approval.used if used.basis]
                options = replace(options, data_set=f"{data}@{number}", basis=next(iter(grants), b""))
        try:
            chosen = await self._select(study, options, choices)
        except OperatorRefusal as error:
            raise OperatorRefusal(f"{error}\nThat is the data of your earlier approval; {_CHOOSE_AGAIN}") from error
        if isinstance(chosen.selection, FileCommitment):
            chosen = replace(chosen, expected=earlier.stored.sha256)
        elif chosen.commitment != fingerprint_of(earlier.selection):
            raise OperatorRefusal(f"{options.data_set} is not the version that you approved; {_CHOOSE_AGAIN}")
        return chosen

    async def _review(self, study: StudyView, chosen: _Chosen) -> tuple[StudyReview, StudyChoices]:
        if (own := study.approval_of(self._org)) is None:
            return await self._check(study, chosen)
        others = tuple(approval for approval in study.approvals if approval.org != self._org)
        review, stored = await self._check(replace(study, approvals=others), chosen)
        if not review["problems"] and (why := self._why_not_repeated(study, own, chosen, review)):
            review["problems"] = [f"{why}, or run: lepton study amend {study.id.hex()[:8]}"]
        return review, stored

    def _why_not_repeated(
        self, study: StudyView, own: studies.Approval, chosen: _Chosen, review: StudyReview
    ) -> str | None:
        if review["levels"] or not set(review["incomplete"]).issubset(own.incomplete):
            return (
                "the data has levels or missing values that your approval on the ledger lacks; approve as you did then"
            )
        # A study that has resumed after an exclusion has another version and fewer rows than the ledger says.
        if own.data != chosen.commitment and read_selection(self._folder, study.id, own.data) == chosen.selection:
            return None
        return why_other_data(own, studies.Approve(study.id, chosen.commitment, review["rows"]))

    async def _check(self, study: StudyView, chosen: _Chosen) -> tuple[StudyReview, StudyChoices]:
        path = await self._path(study, chosen)
        sha256 = Digest(bytes.fromhex(await asyncio.to_thread(digest_of, path)))
        if chosen.expected not in (None, sha256):
            raise OperatorRefusal(f"{chosen.name} has changed since your earlier approval; {_CHOOSE_AGAIN}")
        # Older releases reject a field that they don't know, even if it is empty.
        choices = chosen.choices.model_dump_json(exclude_defaults=True).encode()
        stored = StudyChoices(sha256, choices, chosen.read_as, ())
        review: StudyReview = {
            "data": chosen.name,
            "choices": chosen.choices.model_dump(mode="json"),
            "rows": 0,
            "incomplete": [],
            "levels": {},
            "vetoes": {},
            "notes": [],
            "problems": [],
        }
        purpose, time_ms = study.terms.purpose, head(self._state).time_ms
        refusal = studies.why_not_used(self._state, chosen.used, self._org, purpose, study.privacy, time_ms=time_ms)
        if study.privacy is not None:
            refusal = refusal or studies.why_shared(chosen.used, study.approvals)
        why = self._data.why_not(study) or (refusal and refusal.reason)
        if why := why or self._data.consent.why_not_approved(study, (chosen.name, sha256)):
            return review | {"problems": [why]}, stored
        is_exact = plan_of(study).disclosure == "exact"
        unaccepted = [_NOT_ACCEPTED] if is_exact and not chosen.choices.accept_exact else []
        if study.privacy is not None and isinstance(chosen.selection, SelectedDataSet):
            await self._rows.require_not_rewritten(chosen.selection)
        try:
            loaded, history = await self._data.review(study, path, stored, chosen.used)
        except AnalyticsError as error:
            return review | {"problems": [str(error), *unaccepted]}, stored
        if study.privacy is not None:
            # Counting the excluded ones keeps their number out of what is published.
            units = loaded.rows + await self._rows.excluded(chosen.name, path, study.privacy.unit)
            warnings = self._data.consent.level_warnings(study, (chosen.name, sha256))
            notes = (
                *chosen.notes,
                *loaded.notes,
                *warnings,
                *budget_notes(self._state, study, chosen.name),
                *self._change_notes(study),
            )
            return review | {"rows": units, "notes": list(notes)}, replace(
                stored, notes=(*chosen.notes, *loaded.notes, *warnings)
            )
        problems, warnings = await self._check_versions(study, chosen, path, stored)
        problems += self._data.why_not_added(loaded.levels)
        if unaccepted and loaded.levels:
            added = "; ".join(f"{name}: {listed(own)}" for name, own in loaded.levels.items())
            unaccepted.append(f"Approving also adds your levels to the plan, which all members can read ({added})")
        warnings += self._data.consent.level_warnings(study, (chosen.name, sha256))
        if not is_exact:
            warnings += [*self._data.consent.warnings(study), *await self._comparison_notes(study, sha256, history)]
        # A long list of changes must not hide the warnings.
        notes = (*chosen.notes, *loaded.notes, *warnings, *self._change_notes(study))
        review |= {
            "rows": loaded.rows,
            "incomplete": sorted(loaded.incomplete),
            "vetoes": {cohort: rule.value for cohort, rule in loaded.vetoes.items()},
            "levels": {name: list(own) for name, own in loaded.levels.items()},
            "notes": list(notes),
            "problems": [*loaded.problems, *problems, *unaccepted],
        }
        return review, replace(stored, notes=notes)

    async def _check_versions(
        self, study: StudyView, chosen: _Chosen, path: Path, stored: StudyChoices
    ) -> tuple[list[str], list[str]]:
        """The problems and warnings from comparing a data set with its other versions in studies."""
        if isinstance(chosen.selection, FileCommitment):
            return [], []
        others = [
            one for one in studies.studies_of(view(self._state, studies.CONTRACT), self._org) if one.id != study.id
        ]
        versions = await asyncio.to_thread(versions_in_use, self._folder, self._org, others, chosen.name)
        is_in_use, k = any(version.root == chosen.commitment for version in versions), plan_of(study).k
        problems, warnings = [], []
        for other in versions:
            if other.root is None or other.root == chosen.commitment:
                continue
            if retired_by(self._folder.vault, other.root):
                warnings.append(EXPOSURE)
                continue
            if plan_of(study).disclosure == "exact":
                continue
            try:
                # The study's own id is taken by the chosen version.
                compared = await self._data.compare(study, path, stored, await self._rows.choose(other.root, other))
            except (AnalyticsError, LearnerError) as error:
                warnings.append(uncompared_warning(other, str(error), k))
                continue
            finally:
                await self._rows.release(other.root)
            if why := why_too_similar(other, compared, k, is_in_use=is_in_use):
                problems.append(why)
            else:
                warnings.append(version_warning(other, compared, k))
        return problems, list(dict.fromkeys(warnings))

    async def _path(self, study: StudyView, chosen: _Chosen) -> Path:
        if isinstance(chosen.selection, FileCommitment):
            return self._folder.root / chosen.selection.path
        return await self._rows.choose(study.id, chosen.selection)

    def _change_notes(self, study: StudyView) -> list[str]:
        return [
            f"changes since study {one['study'][:8]}{', which you ended' if one['ended'] else ''}: {line}"
            for one in self.comparisons(study)
            for line in [": ".join(change) for change in one["changes"]] or ["none"]
        ]

    async def _comparison_notes(self, study: StudyView, sha256: Digest, history: History) -> list[str]:
        """What an analyst could learn by comparing this study's results with earlier ones."""
        notes = []
        differing = {org for earlier in history.owners for org in set(earlier) ^ set(study.terms.owners)}
        if differing or study.owners_changed:
            names = ", ".join(sorted(differing.union(study.former_owners))) or "the new owners"
            notes.append(
                f"earlier queries pooled other data owners, so comparing results can reveal the sums of {names}; "
                "each site therefore applies the cell rules to its own rows"
            )
        earlier = await asyncio.to_thread(self._earlier, self._study(study.id))
        last = last_standing(earlier)
        k = plan_of(study).k
        risk = "comparing results reveals the sums of the rows that differ, so approve it only if"
        if lost := [version for version in lost_versions(self._shown(), study, earlier) if version.asked]:
            answered = f"the data that answered study {lost[0].id.hex()[:8]}"
            notes.append(f"cannot tell whether this is {answered}: {risk} none or at least {k} do")
        elif last is not None and last.version.asked and last.stored.sha256 != sha256:
            answered = f"the data that answered study {last.version.id.hex()[:8]}"
            notes.append(f"this is not {answered}: {risk} at least {k} rows do")
        return notes

    def _study(self, id_: Digest) -> StudyView:
        study = studies.study(view(self._state, studies.CONTRACT), id_)
        assert study is not None, "the ledger keeps every study"
        return study


def _reusable(earlier: Sequence[Earlier], unrecorded: Sequence[StudyView], lost: Sequence[str]) -> Earlier:
    """The permit whose data an approval takes if it names none. `lost` are its `lost_drops`."""
    if unrecorded:
        id_ = unrecorded[0].id.hex()[:8]
        raise OperatorRefusal(
            f"cannot reuse your earlier approval of study {id_}, whose record is lost; {_CHOOSE_AGAIN}"
        )
    standing = [each for each in earlier if not each.is_void]
    if not standing:
        raise OperatorRefusal("name the data for this study: --data FILE, or --dataset NAME")
    last, *before = standing
    if last.is_stopped and before and before[0].stored.sha256 != last.stored.sha256:
        ended, kept = (each.version.id.hex()[:8] for each in (last, before[0]))
        raise OperatorRefusal(f"you ended study {ended}, which had other data than study {kept}; {_CHOOSE_AGAIN}")
    if lost:
        raise OperatorRefusal(f"the amendment removes the column of your option {' '.join(lost)}; {_CHOOSE_AGAIN}")
    return last


def _decision(study: StudyView, options: StudyOptions, chosen: _Chosen, stored: StudyChoices) -> Decision:
    basis = next((used.basis for used in chosen.used if used.basis), b"")
    title, texts = titled("study", study.id, study.terms.name), as_options(chosen.choices, chosen.read_as)
    arguments = {**asdict(options), "basis": options.basis.hex()}
    return data_decision("study", study.id, title, chosen.selection, basis, texts, stored.sha256, arguments)


def _name_of(selection: FileCommitment | SelectedDataSet) -> str:
    return selection.path if isinstance(selection, FileCommitment) else selection.data
