"""Prepares a study's approval: selects this member's data, checks it against the plan, and stores the choices."""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import Plan
from node.app.daemon.data_choice import DataChooser
from node.app.daemon.studies.data import StudyData
from node.app.daemon.studies.versions import uncompared_warning, version_warning, versions_in_use, why_too_similar
from node.app.folder.approved_data import ApprovedRows, SelectedDataSet, archive_selection, read_selection
from node.app.folder.commitments import SALT_BYTES, FileCommitment, commit_file, keep
from node.app.folder.formats import raise_folder_format
from node.app.folder.settings import Folder
from node.app.folder.study_records import History, StudyChoices, StudyRecords
from node.base.errors import describe_errors
from node.base.ports import Entropy, StateReader
from node.base.types import Digest, OrgId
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

_RECENT_HINTS = ("missing=", "real=", "excel-date=", "codes")
"""Releases with folder format 1 reject these."""
_VERSIONED = re.compile(r"(.+)@([0-9]{1,18})")


@dataclass(frozen=True, slots=True)
class _Chosen:
    """The data of an approval, and how it is read."""

    selection: FileCommitment | SelectedDataSet
    used: tuple[Used, ...]
    choices: Choices
    read_as: tuple[str, ...]

    @property
    def name(self) -> str:
        return self.selection.path if isinstance(self.selection, FileCommitment) else self.selection.data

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

    async def prepare(self, study: StudyView, options: StudyOptions) -> tuple[studies.Approve, tuple[str, ...]]:
        """Store the selection, and return the transaction with the notes for the operator."""
        async with self._preparing(study):
            chosen = await self._choose(study, options)
            review, stored = await self._review(study, chosen)
            if review["problems"]:
                raise OperatorRefusal("\n".join(review["problems"]))
            if chosen.choices.real or any(hint.startswith(_RECENT_HINTS) for hint in chosen.read_as):
                await asyncio.to_thread(raise_folder_format, self._folder)
            await asyncio.to_thread(self._records.keep_choices, study.id, chosen.commitment, stored)
            if isinstance(chosen.selection, FileCommitment):
                await asyncio.to_thread(archive_selection, self._folder.approvals, study.id)
                await asyncio.to_thread(keep, self._folder.approvals, study.id.hex(), chosen.selection)
            else:
                await self._rows.keep(study.id, chosen.selection)
        incomplete = tuple(review["incomplete"])
        return studies.Approve(study.id, chosen.commitment, review["rows"], chosen.used, incomplete), stored.notes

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

    async def _choose(self, study: StudyView, options: StudyOptions) -> _Chosen:
        try:
            choices = Choices.model_validate(options.choices)
        except ValidationError as error:
            raise OperatorRefusal(f"invalid choices: {describe_errors(error)}") from error
        if not options.data and not options.data_set:
            options, choices = await self._inherited(study, options, choices)
        if options.data_set:
            versioned = _VERSIONED.fullmatch(options.data_set)
            data, number = (versioned[1], int(versioned[2])) if versioned else (options.data_set, None)
            selection, used = await self._chooser.data_set(data, options.basis, study.terms.purpose, number)
            return _Chosen(selection, used, choices, options.read_as)
        path = self._chooser.file(options.data)
        if path.is_dir():
            raise OperatorRefusal(f"{options.data} is a folder, but a study needs one table")
        # Each attempt has its own salt, so the commitment on the ledger identifies its choices too.
        committed = await asyncio.to_thread(commit_file, path, options.data, self._entropy.bytes(SALT_BYTES))
        return _Chosen(committed, (), choices, options.read_as)

    async def _inherited(self, study: StudyView, options: StudyOptions, added: Choices) -> tuple[StudyOptions, Choices]:
        """The data and choices of this member's last approval of a study that this one amends."""
        if (earlier := self._last_approved(study)) is None:
            raise OperatorRefusal("name the data for this study: --data FILE, or --dataset NAME")
        stored, approval = await asyncio.to_thread(self._data.choices, earlier), earlier.approval_of(self._org)
        assert approval is not None
        match await asyncio.to_thread(read_selection, self._folder.approvals, earlier.id, approval.data):
            case FileCommitment(path=path):
                options = replace(options, data=path)
            case SelectedDataSet(data=data):
                options = replace(options, data_set=data)
            case _:
                raise OperatorRefusal("the record of the earlier approval is missing; pass --data or --dataset")
        choices = _merged(Choices.model_validate_json(stored.choices), added, plan_of(study))
        return replace(options, read_as=options.read_as or stored.read_as), choices

    async def _review(self, study: StudyView, chosen: _Chosen) -> tuple[StudyReview, StudyChoices]:
        path = await self._path(study, chosen)
        sha256 = Digest(bytes.fromhex(await asyncio.to_thread(digest_of, path)))
        # Older releases reject a field that they don't know, even if it is empty.
        choices = chosen.choices.model_dump_json(exclude_defaults=True).encode()
        stored = StudyChoices(sha256, choices, chosen.read_as, ())
        review: StudyReview = {
            "data": chosen.name,
            "choices": chosen.choices.model_dump(mode="json"),
            "rows": 0,
            "incomplete": [],
            "vetoes": {},
            "notes": [],
            "problems": [],
        }
        purpose, time_ms = study.terms.purpose, head(self._state).time_ms
        refusal = studies.why_not_used(self._state, chosen.used, self._org, purpose, time_ms=time_ms)
        if why := self._data.why_not(study) or (refusal and refusal.reason):
            return review | {"problems": [why]}, stored
        try:
            loaded, history = await self._data.review(study, path, stored)
        except AnalyticsError as error:
            return review | {"problems": [str(error)]}, stored
        problems, warnings = await self._check_versions(study, chosen, path, stored)
        notes = (*loaded.notes, *warnings, *await self._comparison_notes(study, sha256, history))
        review |= {
            "rows": loaded.rows,
            "incomplete": sorted(loaded.incomplete),
            "vetoes": {cohort: rule.value for cohort, rule in loaded.vetoes.items()},
            "notes": list(notes),
            "problems": [*loaded.problems, *problems],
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
        return problems, warnings

    async def _path(self, study: StudyView, chosen: _Chosen) -> Path:
        if isinstance(chosen.selection, FileCommitment):
            return self._folder.root / chosen.selection.path
        return await self._rows.choose(study.id, chosen.selection)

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
        earlier = self._last_approved(study)
        if earlier is not None and earlier.asked:
            try:
                is_same = (await asyncio.to_thread(self._data.choices, earlier)).sha256 == sha256
            except AnalyticsError:
                is_same = False
            if not is_same:
                notes.append(
                    f"this is not the data that answered study {earlier.id.hex()[:8]}: comparing results reveals the "
                    f"sums of the rows that differ, so approve it only if at least {plan_of(study).k} rows do"
                )
        return notes

    def _last_approved(self, study: StudyView) -> StudyView | None:
        while study.terms.amends is not None:
            study = self._study(study.terms.amends)
            if study.approval_of(self._org) is not None:
                return study
        return None

    def _study(self, id_: Digest) -> StudyView:
        study = studies.study(view(self._state, studies.CONTRACT), id_)
        assert study is not None, "the ledger keeps every study"
        return study


def _merged(earlier: Choices, added: Choices, plan: Plan) -> Choices:
    """Both sets of choices, without the earlier ones about columns that the amendment has removed."""
    fields: dict[str, Any] = added.model_dump()
    for name, value in earlier.model_dump().items():
        if isinstance(value, Mapping):
            for column in filter(plan.columns.__contains__, value):
                fields[name][column] = tuple(dict.fromkeys([*value[column], *fields[name].get(column, ())]))
        elif isinstance(value, tuple):
            fields[name] = tuple(dict.fromkeys([*filter(plan.columns.__contains__, value), *fields[name]]))
        elif fields[name] is None:
            fields[name] = value
    return Choices.model_validate(fields)
