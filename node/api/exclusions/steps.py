"""The steps that exclude persons from one data set. `data_exclusion` takes them in this order."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace

from node.api.data_results import Excluded
from node.api.datasets.derivation import Inherited
from node.api.datasets.registration import NewVersion, add_version, publish_version
from node.api.datasets.uses import Use, uses_of
from node.api.datasets.versions import permitted_holders
from node.api.errors import InvalidArgument
from node.api.exclusions.filtering import find_excluded, originals_to_retire, retire, stored_table, without_excluded
from node.api.exclusions.other_persons import stranded_persons
from node.api.exclusions.study_copies import add_study_copies, add_study_copy
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.exclusions import copies_of, identities_of
from node.app.consent.datasets.lineage import record_exclusion, record_replacement
from node.app.consent.datasets.lost_exclusions import (
    EXCLUDED,
    RecordedExclusion,
    TrailReader,
    check_ledger,
    check_trail,
    ids_digest,
    lost_exclusions,
    with_journal,
)
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_stops import withdraw
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder, read_settings
from node.app.folder.stored_ledger import stored_ledger
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.read_hints import ALL_ROWS, HIDDEN_ROWS, VISIBLE_ROWS
from node.base.types import Digest
from node.edge.rpc import OperatorError, Outcome
from node.edge.rpc.actor import caller
from node.edge.storage import SqliteReader
from node.edge.vault import Vault, Version
from node.edge.vault.exclusions import Exclusions, IdList
from node.edge.vault.sources import WORKBOOK
from node.edge.vault.traces import Trace
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.tables import TableError, open_rows, parse_read_as
from node.tables.ids import Matches, columns_with


@dataclass(slots=True)
class _Survey:
    """Where the persons are."""

    exclusions: Exclusions
    """With what the versions have shown about the ids."""
    matches: Matches | None = None
    """In the latest version; None if all lists were applied to it already."""
    found: set[str] = field(default_factory=set)
    tables: set[tuple[int, Digest]] = field(default_factory=set)
    """The size and SHA-256 of each version that has one of them, and the same of all originals."""
    retired: set[Digest] = field(default_factory=set)
    replaces_latest: bool = False

    @property
    def rows(self) -> int:
        """How many of them the latest version has."""
        return 0 if self.matches is None else int(self.matches.is_listed.sum())


@dataclass(frozen=True, slots=True)
class Exclusion:
    """What is to be done to one data set."""

    latest: Version
    before: Exclusions
    after: Exclusions
    new: IdList
    """The ids that were not excluded yet."""
    registered: Sequence[sharing.DataSet]
    recorded: Sequence[RecordedExclusion]
    missing: Mapping[Digest, str]
    """What the vault lacks, if the data set is paused."""
    survey: _Survey
    uses: Sequence[Use]

    @property
    def rows(self) -> int:
        return self.survey.rows

    @property
    def unmatched(self) -> tuple[str, ...]:
        return tuple(id_ for id_ in self.new.ids if id_ not in self.survey.found)


def prepare(
    session: Session, vault: Vault, name: str, given: IdList, read_as: Sequence[str], inherited: Inherited
) -> Exclusion | None:
    """Find the persons and the uses of their rows, or None if all rows match. The caller holds the data set's lock."""
    folder = Folder(session.folder)
    latest = latest_version(vault, name)
    before = vault.exclusions.read(name)
    after, new_ids = _extended(before, given, read_as)
    for ids in inherited.lists:
        after, _ = _extended(after, ids, read_as)
    after = replace(after, seen=after.seen | inherited.seen)
    if latest.kind == WORKBOOK:
        _require_choice_of_rows(vault, latest, given.column, after.read_as)
    else:
        after = _with_earlier_choice_of_rows(after, before)
    registered = registered_versions(folder, latest.data)
    recorded = check_for_losses(vault, folder, name, registered)
    missing = vault.pauses.missing(name)
    survey = _survey(vault, folder, latest, after, registered)
    if survey.matches is not None and survey.matches.is_listed.all():
        return None
    uses = uses_of_all(session, vault, survey.retired)
    new = replace(given, ids=new_ids)
    return Exclusion(latest, before, after, new, registered, recorded, missing, survey, uses)


async def describe(say: Callable[[str], None], vault: Vault, exclusion: Exclusion, given: IdList) -> Question:
    """Say what the operator should check, and return this data set's part of the question."""
    latest, new, matches = exclusion.latest, exclusion.new.ids, exclusion.survey.matches
    repeated = len(given.ids) - len(new)
    for note in (*(matches.notes if matches else ()), *_unmatched_notes(exclusion.unmatched, repeated)):
        say(note)
    words = f"Exclude {counted(len(new), 'id')} from {latest.name}, which removes {counted(exclusion.rows, 'row')}?"
    effects = [use.effect for use in exclusion.uses]
    if exclusion.rows and exclusion.registered:
        effects.append("All members see that there is a new version.")
    if len(exclusion.unmatched) == len(given.ids):
        warning = await run_in_thread(lambda: _no_match_warning(vault, latest, given.column, new, exclusion.after))
        say(warning)
        words = f"No id matches column {given.column}. {words}"
        effects.insert(0, warning)
    for note in await run_in_thread(lambda: _stranded_notes(vault, exclusion)):
        say(note)
        effects.append(note)
    if exclusion.missing:
        warning = _pause_warning(latest.name, exclusion.missing.values())
        say(warning)
        effects.append(warning)
    return Question(words=words, notes=tuple(effects))


async def enforce(session: Session, vault: Vault, exclusion: Exclusion) -> None:
    """Store the ids, stop the use of the versions that have them, and record that."""
    folder, latest, survey = Folder(session.folder), exclusion.latest, exclusion.survey
    await run_in_thread(lambda: _stop_uses(vault, folder, exclusion))
    AuditTrail(folder).record(
        EXCLUDED,
        actor=caller(),
        data=latest.data,
        column=exclusion.new.column,
        ids=len(exclusion.new.ids),
        rows=exclusion.rows,
        sizes=sorted({size for size, _ in survey.tables}),
        digest_before=ids_digest(vault, exclusion.before),
        digest_after=ids_digest(vault, exclusion.after),
        stopped=[use.name for use in exclusion.uses],
    )
    if exclusion.missing:
        _settle_repeated(session, vault, latest.name, exclusion.missing, exclusion.recorded)


async def add_versions(session: Session, vault: Vault, exclusion: Exclusion) -> Version:
    """Add what takes the place of the stopped versions. Returns the latest version."""
    folder, latest, matches = Folder(session.folder), exclusion.latest, exclusion.survey.matches
    version = latest
    if matches is not None and exclusion.survey.replaces_latest:
        version = await run_in_thread(lambda: _add(vault, folder, latest, matches))
        await run_in_thread(lambda: record_replacement(folder, version, latest))
    for note in await run_in_thread(lambda: add_study_copies(vault, folder, latest.owner, latest.name)):
        session.say(note)
    return version


async def finish(session: Session, vault: Vault, exclusion: Exclusion, version: Version) -> Excluded:
    """Register the version."""
    latest, registered, name = exclusion.latest, exclusion.registered, exclusion.latest.name
    if version.copy_of is not None:
        registered = []  # A study copy is never registered.
    if version.kind != latest.kind:
        session.say(f"version {version.number} is a Parquet file, with the same values")
    outcome = await _publish(session, vault, version, registered) if registered else None
    is_pending = bool(registered) and outcome is None and all(entry.commitment != version.root for entry in registered)
    if not registered and not version.transaction and any(one.transaction for one in vault.records.look(name)[0]):
        is_pending = True
        session.say(
            Message.warning(
                "version-unregistered",
                "version {number} still has to be registered, and replicas of earlier ones may still be served: this "
                "folder's ledger lacks {name}, as after a restore. Repeat this command once it has caught up",
                number=version.number,
                name=name,
            )
        )
    stopped = tuple(use.name for use in exclusion.uses)
    return Excluded(version.number, exclusion.rows, exclusion.unmatched, stopped, outcome, is_pending)


def check_for_losses(
    vault: Vault, folder: Folder, name: str, registered: Sequence[sharing.DataSet]
) -> list[RecordedExclusion]:
    """Record the pauses that the daemon would, which may be stopped. Returns the recorded exclusions."""
    recorded = []
    # An unreadable trail must not prevent an exclusion.
    with suppress(OSError):
        recorded = TrailReader(folder).read()
    recorded = with_journal(folder, recorded)
    check_ledger(vault, name, registered)
    check_trail(vault, recorded)
    return recorded


def _stranded_notes(vault: Vault, exclusion: Exclusion) -> list[str]:
    """Only the latest version is replaced, so the earlier ones that stop now take their other persons with them."""
    latest, survey = exclusion.latest, exclusion.survey
    stopping = {root for root in survey.retired if root != latest.root and not vault.exclusions.retired_by(root)}
    return [note for _, note in stranded_persons(vault, latest.name, survey.exclusions, stopping)]


def _pause_warning(name: str, missing: Iterable[str]) -> str:
    return Message.warning(
        "data-set-paused",
        "{name} is paused, because the vault lacks {missing}. This command can end the pause, so the ids must "
        "include everyone who has opted out since your backup.",
        name=name,
        missing=", and ".join(sorted(missing)),
    )


def _settle_repeated(
    session: Session, vault: Vault, name: str, missing: Iterable[Digest], recorded: Sequence[RecordedExclusion]
) -> None:
    """End the pause, unless the trail shows that ids are still missing. The ledger cannot show that."""
    for change in set(missing) - {entry.line for entry in lost_exclusions(vault, name, recorded)}:
        vault.pauses.settle(name, change)
    session.say(vault.pauses.why_paused(name) or f"{name} is no longer paused")


def latest_version(vault: Vault, name: str) -> Version:
    """The version of an own data set from which persons are excluded. Raises `InvalidArgument` and `VaultError`."""
    records, short_name = vault.records_of(name)
    if records is not vault.records:
        raise InvalidArgument(
            Message.of(
                "only its owner can exclude persons from {name}; delete your copy: {lepton data remove}", name=name
            )
        )
    stored, damages = records.look(short_name)
    if stored and not damages and all(version.copy_of for version in stored):
        # Persons can still opt out of the studies on these.
        return stored[-1]
    return records.version(short_name)


def _extended(before: Exclusions, given: IdList, read_as: Sequence[str]) -> tuple[Exclusions, tuple[str, ...]]:
    """The record with these ids, and those that are new. Repeating ids can settle whether they are codes or labels."""
    lists, known = list(before.lists), set[str]()
    for at, entry in enumerate(lists):
        if entry.column == given.column and entry.by in ("", given.by) and set(entry.ids) & set(given.ids):
            lists[at] = replace(entry, by=given.by)
            known.update(entry.ids)
    if new := tuple(id_ for id_ in given.ids if id_ not in known):
        lists.append(replace(given, ids=new))
    hints = [hint for hint in read_as if hint != given.by] or [hint for hint in before.read_as if hint != "codes"]
    return replace(before, lists=tuple(lists), read_as=(*hints, *["codes"] * (given.by == "codes"))), new


def _require_choice_of_rows(vault: Vault, latest: Version, column: str, read_as: Sequence[str]) -> None:
    """The new version is a Parquet file, which cannot say which rows were hidden."""
    source = stored_table(vault, latest).source
    rows = open_rows(source, columns=[column], texts={column: ()}, only=True, read_as=parse_read_as(read_as))
    if any(Message(note).code == HIDDEN_ROWS for note in rows.notes):
        raise InvalidArgument(
            f"the workbook {latest.name} hides some rows, so nothing was excluded yet. If your approvals read only the "
            "visible rows, repeat this with --read-as visible-rows, even for a person whose row is hidden. Otherwise, "
            "pass --read-as all-rows"
        )


def _with_earlier_choice_of_rows(after: Exclusions, before: Exclusions) -> Exclusions:
    """Approvals rely on the record to tell whether hidden rows were copied, so only a workbook can change that."""
    choices = (VISIBLE_ROWS, ALL_ROWS)
    others = [hint for hint in after.read_as if hint not in choices]
    earlier = [hint for hint in before.read_as if hint in choices]
    return replace(after, read_as=(*others, *earlier))


def _no_match_warning(vault: Vault, latest: Version, column: str, ids: Sequence[str], exclusions: Exclusions) -> str:
    advice = "Check --column."
    with suppress(TableError):
        if names := columns_with(stored_table(vault, latest).source, ids, parse_read_as(exclusions.read_as)):
            advice = f"Did you mean --column {' or '.join(names[:5])}? Ids match there."
    return Message.warning(
        "no-id-matches",
        "NO ID MATCHES column {column}. {advice} If you go on, every later version needs column {column}.",
        column=column,
        advice=advice,
    )


def registered_versions(folder: Folder, data: str) -> list[sharing.DataSet]:
    """The versions of `owner/name` in the folder's ledger."""
    if not folder.ledger.exists():
        return []
    with closing(SqliteReader(folder.ledger, frozen=True)) as state:
        return list(sharing.versions(view(state, sharing.NAME), data))


def _survey(
    vault: Vault, folder: Folder, latest: Version, exclusions: Exclusions, registered: Sequence[sharing.DataSet]
) -> _Survey:
    survey, stored = _Survey(exclusions), vault.records.look(latest.name)[0]
    # A replica or a backup could bring these back.
    survey.retired = {entry.commitment for entry in registered} - {version.root for version in stored}
    for version in reversed(stored):
        if version != latest and vault.exclusions.retired_by(version.root):
            survey.retired.add(version.root)
            continue
        try:
            table = stored_table(vault, version)
            if not (lists := exclusions.unapplied(version.root)):
                continue
            matches = find_excluded(table, lists, exclusions)
        except ExplainedError:
            if version == latest:
                raise
            survey.retired.add(version.root)
            continue
        if matches.seen != exclusions.seen:
            # Any version can show that 7 and 007 are two persons.
            return _survey(vault, folder, latest, replace(exclusions, seen=matches.seen), registered)
        survey.found |= matches.found
        survey.matches = matches if version == latest else survey.matches
        # A workbook may have the persons in rows or sheets that were not read.
        if matches.found or version.kind == WORKBOOK:
            survey.tables.add((version.plain_bytes, table.sha256()))
            survey.replaces_latest |= version == latest
    if survey.replaces_latest:
        survey.retired |= {version.root for version in stored}
    unsearched = _survey_removed(vault, latest.name, survey)
    survey.exclusions = replace(exclusions, unsearched=exclusions.unsearched | unsearched)
    survey.tables |= originals_to_retire(vault, latest.name, survey.tables)
    survey.retired |= set(copies_of({*exclusions.retired, *survey.tables, *unsearched}, vault, folder))
    return survey


def _survey_removed(vault: Vault, name: str, survey: _Survey) -> set[tuple[int, Digest]]:
    """Retire the removed versions, unless a stored copy lacks the persons. Returns the contents without a copy."""
    unsearched = set()
    for trace in vault.records.history():
        if not isinstance(trace, Trace) or trace.name != name or vault.exclusions.retired_by(trace.root):
            continue
        has_persons = _has_persons(vault, trace, survey.exclusions)
        if has_persons is False:
            # It is searched again for the persons of the next exclusion.
            survey.retired.discard(trace.root)
            continue
        survey.retired.add(trace.root)
        if has_persons is None:
            unsearched |= identities_of(vault, [trace])
        else:
            survey.tables |= identities_of(vault, [trace])
    return unsearched


def _has_persons(vault: Vault, trace: Trace, exclusions: Exclusions) -> bool | None:
    """None if nobody can tell."""
    if not (lists := exclusions.unapplied(trace.root)):
        return False
    for twin in vault.records.identical(trace.root):
        if isinstance(twin, Version):
            with suppress(ExplainedError):
                return bool(find_excluded(stored_table(vault, twin), lists, exclusions).found) or twin.kind == WORKBOOK
    return None


def uses_of_all(session: Session, vault: Vault, fingerprints: Iterable[Digest]) -> list[Use]:
    """The uses of these versions and approved files, with the effect that an exclusion has on each."""
    if not (folder := Folder(session.folder)).ledger.exists():
        return []
    org = session.settings.org_id
    data_of = {each.root: vault.full_name(each.name) for each in vault.records.history()}
    with closing(SqliteReader(folder.ledger, frozen=True)) as state:
        uses = (
            use for each in sorted(fingerprints) for use in uses_of(state, org, folder, data_of.get(each, ""), each)
        )
        return [replace(use, effect=use.pause or use.effect) for use in dict.fromkeys(uses)]


def _unmatched_notes(unmatched: Sequence[str], repeated: int) -> Iterable[str]:
    if unmatched:
        yield Message.warning(
            "ids-unmatched",
            "no row has these ids, so check them: {ids}. They are stored anyway, and kept out of later versions",
            ids=", ".join(map(repr, unmatched)),
        )
    if repeated:
        yield f"already excluded: {counted(repeated, 'id')}"


def _stop_uses(vault: Vault, folder: Folder, exclusion: Exclusion) -> None:
    name = exclusion.latest.name
    survey = exclusion.survey
    # An earlier release would ignore the exclusion.
    journal_of(folder).create()
    copies = retire(vault, folder, name, survey.exclusions, survey.tables)
    before = ids_digest(vault, exclusion.before)
    after = ids_digest(vault, exclusion.after)
    record_exclusion(folder, vault, name, survey.retired - copies, len(exclusion.new.ids), before, after)
    end_uses(folder, exclusion.uses)


def end_uses(folder: Folder, uses: Iterable[Use]) -> None:
    """Tell the other members not to wait for this one."""
    for withdrawal in filter(None, (use.withdrawal for use in uses)):
        with stored_ledger(folder) as state:
            withdraw(folder, read_settings(folder.root).org_id, state, withdrawal)


def _add(vault: Vault, folder: Folder, latest: Version, matches: Matches) -> Version:
    new = NewVersion(latest.name, latest.label, latest.purpose, latest.place, None, ())
    try:
        if latest.copy_of is not None:
            return add_study_copy(vault, folder, latest)
        with without_excluded(vault, folder, new.name, stored_table(vault, latest), matches) as addition:
            return addition.add(lambda rows: add_version(vault, rows, new, lambda count: None, vault.origin(latest)))
    except (ExplainedError, OSError) as error:
        raise InvalidArgument(
            f"the earlier versions of {new.name} are no longer used, but no new one was added: {error}\nFix that "
            "and repeat the command, or add a new version with: lepton data add"
        ) from error


async def _publish(
    session: Session, vault: Vault, version: Version, registered: Sequence[sharing.DataSet]
) -> Outcome | None:
    """Register the version like its predecessor, unless that is done. The exclusion is in force even if this fails."""
    if any(entry.commitment == version.root for entry in registered):
        return None
    last = max(registered, key=lambda entry: entry.number)
    earlier = vault.records.find(version.name, last.commitment)
    holders = set() if earlier is None else permitted_holders(session, earlier)
    schema = None if last.description is None else last.description.schema
    try:
        members = await session.require_members(())
        holders = holders.intersection(members)
        new = NewVersion(version.name, version.label, version.purpose, None, schema, sorted(holders))
        return await publish_version(session, vault, version, new)
    except OperatorError as error:
        session.say(
            Message.warning(
                "exclusion-pending",
                "the exclusion is in force, but version {number} is not on the ledger yet, so new jobs and fetches "
                "cannot use it. Repeat this command once the ledger is reachable. Cause: {error}",
                number=version.number,
                error=error,
            )
        )
        return None
