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
from node.analytics.spec.plan import Plan
from node.app.daemon.data_choice import DataChooser
from node.app.daemon.decisions.calls import data_decision, titled
from node.app.daemon.studies.amendments import (
    accepted_versions,
    approved_versions,
    as_options,
    carried_choices,
    carried_omissions,
    carries_acceptance,
    comparisons,
    later_approval,
    lost_drops,
    merged,
    omission_notes,
    spellings,
    standing_versions,
    unrecorded_versions,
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
from node.app.folder.approved_data import ApprovedRows, SelectedDataSet, archive_selection, read_selection
from node.app.folder.approved_terms import keep_terms
from node.app.folder.commitments import SALT_BYTES, FileCommitment, commit_file, keep
from node.app.folder.data_import import without_fingerprint
from node.app.folder.first_approvals import Decision
from node.app.folder.permits.approvals import study_permit
from node.app.folder.permits.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.sign_off import SignOff
from node.app.folder.study_records import History, StudyChoices, StudyRecords
from node.base.errors import describe_errors
from node.base.ports import Entropy, StateReader
from node.base.types import Digest, OrgId
from node.common.disclosures import EXACT_RISKS
from node.edge.vault.exclusions import retired_by
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import Used
from node.ledger.system import head
from node.ml.ports import LearnerError
from node.operator import OperatorRefusal, StudyOptions
from node.operator.study_shapes import StudyReview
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
        """Store the selection, and return the transactions with the notes for the operator. Raises `AwaitsSecond`."""
        async with self._preparing(study):
            chosen = await self._choose(study, options)
            review, stored = await self._review(study, chosen)
            if review["problems"]:
                raise OperatorRefusal("\n".join(review["problems"]))
            sign_off.require(_decision(study, options, chosen, stored), stored.notes)
            await asyncio.to_thread(keep_terms, self._folder.approvals, study)
            file = journal_of(self._folder)
            data = (chosen.name,) if isinstance(chosen.selection, SelectedDataSet) else ()
            await asyncio.to_thread(file.append, study_permit(file.read(), self._org, study, data))
            await asyncio.to_thread(self._records.keep_choices, study.id, chosen.commitment, stored)
            if isinstance(chosen.selection, FileCommitment):
                await asyncio.to_thread(archive_selection, self._folder.approvals, study.id)
                await asyncio.to_thread(keep, self._folder.approvals, study.id.hex(), chosen.selection)
            else:
                await self._rows.keep(study.id, chosen.selection)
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
        plan, versions = plan_of(study), standing_versions(self._state, self._org, study)
        for name in include:
            plan.column(name)
        approved = approved_versions(self._state, self._org, study)
        last = await asyncio.to_thread(self._reusable, versions[0], options) if versions else None
        records = await asyncio.to_thread(self._choices_of, approved)
        earlier = [records[version.id] for version in versions if version.id in records]
        accepted = accepted_versions(self._state, self._org, study)
        acceptance = Choices(accept_exact=carries_acceptance(versions, accepted, records))
        carried = merged(carried_choices(earlier, plan), acceptance)
        carried = merged(carried, Choices(omit=carried_omissions(self._state, self._org, study, records)))
        hints = () if last is None else last.read_as
        read_as = (*(hint for hint in hints if hint not in options.read_as), *options.read_as)
        lost = lost_drops(earlier[0][1], plan) if earlier else []
        if options.data or options.data_set:
            for each in (approved, accepted):
                history = [records[version.id] for version in each if version.id in records]
                if why := why_omissions_unclear(history, plan, (*carried.omit, *added.omit, *include)):
                    raise OperatorRefusal(why)
            # The other options describe the earlier table, and may not fit another.
            chosen = await self._select(study, options, merged(Choices(omit=carried.omit), added))
            table = None if last is None else await asyncio.to_thread(self._table_name, versions[0])
            if without_fingerprint(chosen.name) == table:
                chosen = replace(chosen, choices=merged(carried, added), read_as=read_as)
        elif last is None:
            raise OperatorRefusal("name the data for this study: --data FILE, or --dataset NAME")
        elif accepted and accepted[0].id != versions[0].id and await self._sha256(accepted[0]) != last.sha256:
            ended, kept = versions[0].id.hex()[:8], accepted[0].id.hex()[:8]
            raise OperatorRefusal(f"you ended study {ended}, which had other data than study {kept}; {_CHOOSE_AGAIN}")
        elif lost:
            raise OperatorRefusal(f"the amendment removes the column of your option {' '.join(lost)}; {_CHOOSE_AGAIN}")
        else:
            chosen = await self._reuse(
                study, versions[0], last, replace(options, read_as=read_as), merged(carried, added)
            )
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
            for version in unrecorded_versions(approved, records, plan)
        ]
        if plan.disclosure == "guarded":
            notes += omission_notes(approved, records, plan, omit)
        if not (options.data or options.data_set):
            notes.append(f"reusing {chosen.name}, with which you approved study {versions[0].id.hex()[:8]}")
        return replace(chosen, choices=choices, notes=tuple(notes))

    def omitted(self, study: StudyView) -> list[str]:
        """The columns that an amendment which awaits this member would omit, as it did before. Blocking."""
        if study.state is StudyState.PROPOSED and study.approval_of(self._org) is None:
            with suppress(AnalyticsError, OSError):
                records = self._choices_of(approved_versions(self._state, self._org, study))
                return list(carried_omissions(self._state, self._org, study, records))
        return []

    async def _sha256(self, version: StudyView) -> Digest | None:
        """That of the table of an earlier approval; None if the record is lost."""
        with suppress(AnalyticsError):
            return (await asyncio.to_thread(self._data.choices, version)).sha256
        return None

    def _table_name(self, version: StudyView) -> str | None:
        """The name of the file or data set of an earlier approval. Blocking."""
        approval = version.approval_of(self._org)
        if approval is None:
            return None
        selection = read_selection(self._folder.approvals, version.id, approval.data)
        return None if selection is None else without_fingerprint(_name_of(selection))

    def _choices_of(self, versions: Sequence[StudyView]) -> dict[Digest, tuple[Plan, Choices]]:
        """The plan and the choices of each version whose record is not lost, in the same order. Blocking."""
        records = {}
        for version in versions:
            with suppress(AnalyticsError):
                records[version.id] = plan_of(version), Choices.model_validate_json(self._data.choices(version).choices)
        return records

    def _reusable(self, version: StudyView, options: StudyOptions) -> StudyChoices | None:
        """Naming the data again is the remedy for a lost record. Blocking."""
        try:
            return self._data.choices(version)
        except AnalyticsError as error:
            if options.data or options.data_set:
                return None
            raise OperatorRefusal(f"cannot reuse your earlier approval ({error}); {_CHOOSE_AGAIN}") from error

    async def _select(self, study: StudyView, options: StudyOptions, choices: Choices) -> _Chosen:
        if options.data_set:
            versioned = _VERSIONED.fullmatch(options.data_set)
            data, number = (versioned[1], int(versioned[2])) if versioned else (options.data_set, None)
            selection, used = await self._chooser.data_set(data, options.basis, study.terms.purpose, number)
            return _Chosen(selection, used, choices, options.read_as)
        name = self._chooser.name(options.data)
        path = self._chooser.file(name)
        if path.is_dir():
            raise OperatorRefusal(f"{options.data} is a folder, but a study needs one table")
        # Each attempt has its own salt, so the commitment on the ledger identifies its choices too.
        committed = await asyncio.to_thread(commit_file, path, name, self._entropy.bytes(SALT_BYTES))
        return _Chosen(committed, (), choices, options.read_as)

    async def _reuse(
        self, study: StudyView, earlier: StudyView, stored: StudyChoices, options: StudyOptions, choices: Choices
    ) -> _Chosen:
        """Select exactly the data of an earlier approval."""
        approval = earlier.approval_of(self._org)
        assert approval is not None
        root: Digest | None = None
        match await asyncio.to_thread(read_selection, self._folder.approvals, earlier.id, approval.data):
            case FileCommitment(path=path):
                options = replace(options, data=path)
            case SelectedDataSet(data=data, number=number, root=selected):
                root = selected
                basis = next((used.basis for used in approval.used if used.basis), b"")
                options = replace(options, data_set=f"{data}@{number}", basis=basis)
            case _:
                raise OperatorRefusal(f"the record of the earlier approval is missing; {_CHOOSE_AGAIN}")
        try:
            chosen = await self._select(study, options, choices)
        except OperatorRefusal as error:
            raise OperatorRefusal(f"{error}\nThat is the data of your earlier approval; {_CHOOSE_AGAIN}") from error
        if isinstance(chosen.selection, FileCommitment):
            chosen = replace(chosen, expected=stored.sha256)
        elif chosen.commitment != (root or approval.data):
            raise OperatorRefusal(f"{options.data_set} is not the version that you approved; {_CHOOSE_AGAIN}")
        return chosen

    async def _review(self, study: StudyView, chosen: _Chosen) -> tuple[StudyReview, StudyChoices]:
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
        versions = await asyncio.to_thread(versions_in_use, self._folder.approvals, self._org, others, chosen.name)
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
            for one in comparisons(self._state, self._org, study)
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
        earlier = next(iter(standing_versions(self._state, self._org, study)), None)
        if earlier is not None and earlier.asked:
            answered, k = f"the data that answered study {earlier.id.hex()[:8]}", plan_of(study).k
            risk = "comparing results reveals the sums of the rows that differ, so approve it only if"
            if (used := await self._sha256(earlier)) is None:
                notes.append(f"cannot tell whether this is {answered}: {risk} none or at least {k} do")
            elif used != sha256:
                notes.append(f"this is not {answered}: {risk} at least {k} rows do")
        return notes

    def _study(self, id_: Digest) -> StudyView:
        study = studies.study(view(self._state, studies.CONTRACT), id_)
        assert study is not None, "the ledger keeps every study"
        return study


def _decision(study: StudyView, options: StudyOptions, chosen: _Chosen, stored: StudyChoices) -> Decision:
    basis = next((used.basis for used in chosen.used if used.basis), b"")
    title, texts = titled("study", study.id, study.terms.name), as_options(chosen.choices, chosen.read_as)
    arguments = {**asdict(options), "basis": options.basis.hex()}
    return data_decision("study", study.id, title, chosen.selection, basis, texts, stored.sha256, arguments)


def _name_of(selection: FileCommitment | SelectedDataSet) -> str:
    return selection.path if isinstance(selection, FileCommitment) else selection.data
