"""Chooses the data and the options of a study's approval: those that the operator names, and its last permit's."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from pydantic import TypeAdapter, ValidationError

from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError
from node.app.consent.datasets.data_import import without_fingerprint
from node.app.consent.entries.approvals import find_options, name_of
from node.app.consent.entries.following import approved_terms, shared_terms
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.daemon.data_choice import DataChooser, split_version
from node.app.daemon.studies.acceptances import EXACT
from node.app.daemon.studies.amendments import (
    Earlier,
    carried_choices,
    last_standing,
    lost_drops,
    lost_versions,
    merged,
    omission_notes,
    permitted_versions,
    spellings,
    why_omissions_unclear,
)
from node.app.daemon.studies.table_uses import has_queries
from node.app.folder.commitments import SALT_BYTES, FileCommitment, commit_data
from node.app.folder.selections import SelectedDataSet, Selection, data_name, fingerprint_of
from node.app.folder.study_choices import as_options
from node.base.errors import describe_errors
from node.base.findings.acceptance import ACCEPTED
from node.base.messages import Message
from node.base.parquet_folders import is_parquet_folder
from node.base.ports import Entropy, StateReader
from node.base.read_hints import LEGACY_LAYOUT, effective_hints, names_encoding
from node.base.types import Digest, OrgId
from node.edge.rpc import OperatorRefusal, StudyOptions
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import Used

_COLUMNS = TypeAdapter(tuple[str, ...])
_FLAG = TypeAdapter(bool)
CHOOSE_AGAIN = Message.of("to choose your data again, pass --data FILE or {--dataset NAME}")


@dataclass(frozen=True, slots=True)
class Chosen:
    """The data of an approval, and how it is read."""

    selection: FileCommitment | SelectedDataSet
    used: tuple[Used, ...]
    choices: Choices
    read_as: tuple[str, ...]
    notes: tuple[str, ...] = ()
    expected: Digest | None = None
    """The SHA-256 that a reused file must still have."""
    include: tuple[str, ...] = ()
    follows: bool = False
    """Whether the approval also covers later versions of the data set."""

    @property
    def name(self) -> str:
        return data_name(self.selection)

    @property
    def commitment(self) -> Digest:
        commitment = self.selection.commitment if isinstance(self.selection, FileCommitment) else self.selection.root
        assert commitment is not None, "only old jobs lack the root"
        return commitment


class StudyChooser:
    """Methods raise `OperatorRefusal`, `AnalyticsError` and `OSError`."""

    def __init__(
        self, org: OrgId, state: StateReader, chooser: DataChooser, records: StudyRecords, entropy: Entropy
    ) -> None:
        self._org = org
        self._state = state
        self._chooser = chooser
        self._records = records
        self._entropy = entropy

    async def choose(self, study: StudyView, options: StudyOptions) -> Chosen:
        """What an approval with these options uses. Nothing is stored."""
        fields = dict(options.choices)
        try:
            include = _COLUMNS.validate_python(fields.pop("include", ()))
            follows = _FLAG.validate_python(fields.pop("follow", False))
            added = Choices.model_validate(fields)
        except ValidationError as error:
            raise OperatorRefusal(Message.of("invalid choices: {error}", error=describe_errors(error))) from error
        plan = plan_of(study)
        for name in include:
            plan.column(name)
        earlier = self.earlier(study)
        unrecorded = lost_versions(self.shown(), study, earlier)
        last = last_standing(earlier)
        carried = carried_choices(earlier, plan)
        hints = () if last is None else _carried_hints(last, study)
        read_as = (*(hint for hint in hints if hint not in options.read_as), *options.read_as)
        lost = [] if last is None else lost_drops(last.stored.parsed, plan)
        if options.data or options.data_set:
            if why := why_omissions_unclear(earlier, plan, (*carried.omit, *added.omit, *include)):
                raise OperatorRefusal(why)
            # The other options describe the earlier table, and may not fit another.
            chosen = await self._select(study, options, merged(Choices(omit=carried.omit), added))
            if last is not None and without_fingerprint(chosen.name) == without_fingerprint(data_name(last.selection)):
                chosen = replace(chosen, choices=merged(carried, added), read_as=read_as)
        else:
            last = _reusable(earlier, unrecorded, lost)
            chosen = await self._reuse(study, last, replace(options, read_as=read_as), merged(carried, added))
        data = chosen.selection if isinstance(chosen.selection, SelectedDataSet) else chosen.name
        is_new = study.approval_of(self._org) is None
        choose_rows = partial(self._chooser.complete_hints, is_new_private=is_new and study.privacy is not None)
        chosen = replace(chosen, read_as=await asyncio.to_thread(choose_rows, data, chosen.read_as))
        # A plan may have two spellings of one column of the table.
        omitted = dict.fromkeys([*chosen.choices.omit, *spellings(chosen.choices.omit, plan.columns)])
        omit = tuple(name for name in omitted if name in added.omit or name not in include)
        # An acceptance that a guarded version stored would carry over to an exact one.
        accepts = (chosen.choices.accept_exact or EXACT in ACCEPTED.get()) and plan.disclosure == "exact"
        choices = chosen.choices.model_copy(update={"omit": omit, "accept_exact": accepts})
        before = [*as_options(carried, effective_hints(hints)), *lost]
        now = as_options(choices, effective_hints(chosen.read_as))
        notes: list[str] = []
        if kept := [text for text in before if text in now]:
            notes.append(
                Message.finding(
                    "options-kept",
                    "these options of your earlier approval still apply: {options}",
                    options=" ".join(kept),
                )
            )
        expected = [*_expected_options(carried, hints, added, include, options.read_as), *lost]
        if dropped := [text for text in expected if text not in now]:
            notes.append(
                Message.finding(
                    "options-dropped",
                    "these options no longer apply: {options}. Repeat those that this data needs",
                    options=" ".join(dropped),
                )
            )
        notes += [
            Message.finding(
                "approval-record-lost",
                "the record of your approval of study {study} is lost, so the options that you added there, such as "
                "{--omit}, no longer apply",
                study=version.id.hex()[:8],
            )
            for version in unrecorded
        ]
        if plan.disclosure == "guarded":
            notes += omission_notes(earlier, plan, omit)
        # An amendment that keeps the approved version doesn't expect the current rows.
        if isinstance(data, SelectedDataSet):
            is_kept = last is not None and fingerprint_of(last.selection) == data.root
            notes += self._chooser.outdated_notes(data.data, is_approved=is_kept or not is_new)
        if last is not None:
            notes += await self._data_notes(study, last, chosen, is_named=bool(options.data or options.data_set))
        return replace(chosen, choices=choices, notes=tuple(notes), include=include, follows=follows)

    def changes_only_data(self, study: StudyView) -> bool:
        """Whether it is a refresh of exactly the terms of this member's last permit, by the journal."""
        if not study.is_refresh or self._org not in study.waiting_for:
            return False
        if (last := last_standing(self.earlier(study))) is None:
            return False
        permit = self.shown().journal.permit(name_of(last.version))
        return permit is not None and approved_terms(permit) == shared_terms(study.terms, study.about)

    async def _data_notes(self, study: StudyView, last: Earlier, chosen: Chosen, *, is_named: bool) -> list[str]:
        """How the chosen data relates to that of the last approval, and to its data set's latest version."""
        before, now = last.selection, chosen.selection
        notes: list[str] = []
        if (change := _version_change(before, now)) is not None:
            notes.append(change)
        elif not is_named:
            notes.append(
                Message.of(
                    "reusing {data}, with which you approved study {study}",
                    data=chosen.name,
                    study=last.version.id.hex()[:8],
                )
            )
        if not isinstance(now, SelectedDataSet) or not chosen.used or study.approval_of(self._org) is not None:
            return notes
        with suppress(OperatorRefusal):
            latest, _ = await self._chooser.data_set(now.data, chosen.used[0].basis or b"", study.terms.purpose)
            # A replacement can have earlier rows than the latest version, although its number is higher.
            if latest.number != now.number:
                notes.append(
                    Message.finding(
                        "newer-version-unused",
                        "this approval uses version {used} of {data}, although version {latest} is newer. To use that, "
                        "pass {option}",
                        used=now.number,
                        data=now.data,
                        latest=latest.number,
                        option=Message.remedy("data_set", now.data),
                    )
                )
        return notes

    def shown(self) -> Shown:
        """The current ledger and journal."""
        return Shown(self._org, self._state, journal_of(self._records.folder).read())

    def earlier(self, study: StudyView) -> list[Earlier]:
        """The readable permits from which an approval starts, newest first. A repeated one has its own.

        It reads the ledger, so it must run in the event loop's thread.
        """
        shown = self.shown()
        is_repeated = study.approval_of(self._org) is not None or shown.journal.has_releases(name_of(study))
        if is_repeated and (own := self._permit_of(shown, study)):
            return [replace(own, is_stopped=False)]
        permits = [self._permit_of(shown, version) for version in permitted_versions(shown, study)]
        return [permit for permit in permits if permit is not None]

    def _permit_of(self, shown: Shown, version: StudyView) -> Earlier | None:
        if (options := find_options(shown.journal, version.id)) is not None:
            with suppress(AnalyticsError):
                stored = self._records.choices(version.id, options.fingerprint)
                is_stopped = shown.journal.stop(name_of(version)) is not None
                return Earlier(version, options.selection, stored, is_stopped, has_queries(shown, version.id))
        return None

    async def _select(self, study: StudyView, options: StudyOptions, choices: Choices) -> Chosen:
        if options.data_set:
            data, number = split_version(options.data_set)
            selection, used = await self._chooser.data_set(
                data, options.basis, study.terms.purpose, number, study.terms.beneficiaries
            )
            return Chosen(selection, used, choices, options.read_as)
        name = self._chooser.name(options.data)
        path = self._chooser.file(name)
        if path.is_dir() and not await asyncio.to_thread(is_parquet_folder, path):
            raise OperatorRefusal(
                Message.of("{data} is a folder without Parquet files, but a study needs one table", data=options.data)
            )
        # Each attempt has its own salt, so the commitment on the ledger identifies its choices too.
        committed = await asyncio.to_thread(commit_data, path, name, self._entropy.bytes(SALT_BYTES))
        return Chosen(committed, (), choices, options.read_as)

    async def _reuse(self, study: StudyView, earlier: Earlier, options: StudyOptions, choices: Choices) -> Chosen:
        """Select exactly the data of an earlier approval, or for a refresh its latest registered version."""
        match earlier.selection:
            case FileCommitment(path=path):
                options = replace(options, data=path)
            case SelectedDataSet(data=data, number=number):
                approval = earlier.version.approval_of(self._org)
                grants = [] if approval is None else [used.basis for used in approval.used if used.basis]
                options = replace(options, data_set=f"{data}@{number}", basis=next(iter(grants), b""))
                is_registered = sharing.data_set(view(self._state, sharing.NAME), data) is not None
                if study.is_refresh and is_registered and earlier.version.id != study.id:
                    return await self._select(study, replace(options, data_set=data), choices)
        try:
            chosen = await self._select(study, options, choices)
        except OperatorRefusal as error:
            raise OperatorRefusal(
                Message.of(
                    "{reason}\nThat is the data of your earlier approval; {advice}", reason=error, advice=CHOOSE_AGAIN
                )
            ) from error
        if isinstance(chosen.selection, FileCommitment):
            chosen = replace(chosen, expected=earlier.stored.sha256)
        elif chosen.commitment != fingerprint_of(earlier.selection):
            raise OperatorRefusal(
                Message.of("{data} is not the version that you approved; ", data=options.data_set) + CHOOSE_AGAIN
            )
        return chosen


def _expected_options(
    carried: Choices, hints: Sequence[str], added: Choices, include: Sequence[str], read_as: Sequence[str]
) -> list[str]:
    """The earlier options that the owner has not replaced. Without a confirmation, the approval stops by itself."""
    changes: dict[str, object] = {
        "omit": tuple(name for name in carried.omit if name not in include),
        "trim_cohorts": carried.trim_cohorts if added.trim_cohorts is None else None,
        "real": {},
        "accept_exact": False,
    }
    standing = [hint for hint in effective_hints((*hints, *read_as)) if hint in hints]
    return as_options(carried.model_copy(update=changes), standing)


def _version_change(before: Selection, now: Selection) -> str | None:
    """The note for an approval that takes another version of the same data set."""
    if not (isinstance(before, SelectedDataSet) and isinstance(now, SelectedDataSet)):
        return None
    if before.data != now.data or before.number == now.number:
        return None
    return Message.note(
        "version-changes",
        "the study moves from version {before} to version {now} of {data}. Comparing their results can reveal the "
        "rows that changed",
        before=before.number,
        now=now.number,
        data=now.data,
    )


def _reusable(earlier: Sequence[Earlier], unrecorded: Sequence[StudyView], lost: Sequence[str]) -> Earlier:
    """The permit whose data an approval takes if it names none. `lost` are its `lost_drops`."""
    if unrecorded:
        id_ = unrecorded[0].id.hex()[:8]
        raise OperatorRefusal(
            Message.of("cannot reuse your earlier approval of study {study}, whose record is lost; ", study=id_)
            + CHOOSE_AGAIN
        )
    standing = [each for each in earlier if not each.is_void]
    if not standing:
        raise OperatorRefusal(Message.of("name the data for this study: --data FILE, or {--dataset NAME}"))
    last, *before = standing
    if last.is_stopped and before and before[0].stored.sha256 != last.stored.sha256:
        ended, kept = (each.version.id.hex()[:8] for each in (last, before[0]))
        raise OperatorRefusal(
            Message.of("you ended study {ended}, which had other data than study {kept}; ", ended=ended, kept=kept)
            + CHOOSE_AGAIN
        )
    if lost:
        raise OperatorRefusal(
            Message.of("the amendment removes the column of your option {options}; ", options=" ".join(lost))
            + CHOOSE_AGAIN
        )
    return last


def _carried_hints(last: Earlier, study: StudyView) -> tuple[str, ...]:
    """Only a repeated approval keeps `layout=0.5`, because its row count is already on the ledger."""
    hints = tuple(hint for hint in last.stored.read_as if hint != LEGACY_LAYOUT)
    # A migration records the encoding with the selection.
    hints += tuple(hint for hint in last.selection.read_as if names_encoding(hint) and hint not in hints)
    is_legacy = LEGACY_LAYOUT in (*last.stored.read_as, *last.selection.read_as)
    return (*hints, LEGACY_LAYOUT) if is_legacy and last.version.id == study.id else hints
