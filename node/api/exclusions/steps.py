"""The steps that exclude persons from one data set. `exclusion` takes them in this order."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace

from node.api.data_results import Excluded
from node.api.datasets.new_version import NewVersion
from node.api.datasets.registration import publish_version
from node.api.datasets.uses import Use, uses_of
from node.api.datasets.versions import permitted_holders
from node.api.errors import InvalidArgument
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import record_exclusion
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
from node.app.consent.exclusions.filtering import find_excluded, retire, stored_table
from node.app.consent.exclusions.inherited import Inherited
from node.app.consent.exclusions.replacement import Replacements
from node.app.consent.exclusions.survey import Survey, survey_versions
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_stops import withdraw
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder, read_settings
from node.app.folder.stored_ledger import stored_ledger
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.read_hints import ALL_ROWS, HIDDEN_ROWS, VISIBLE_ROWS, effective_hints, names_encoding
from node.base.types import Digest
from node.edge.rpc import OperatorError, Outcome
from node.edge.rpc.actor import caller
from node.edge.storage import SqliteReader
from node.edge.vault import Vault, Version
from node.edge.vault.exclusions import Exclusions, IdList
from node.edge.vault.sources import WORKBOOK
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.tables import TableError, open_rows, parse_read_as
from node.tables.ids import columns_with, first_list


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
    survey: Survey
    uses: Sequence[Use]

    @property
    def rows(self) -> int:
        return self.survey.rows

    @property
    def unmatched(self) -> tuple[str, ...]:
        return tuple(id_ for id_ in self.new.ids if id_ not in self.survey.found)


def prepare(
    session: Session,
    vault: Vault,
    name: str,
    given: IdList,
    read_as: Sequence[str],
    inherited: Inherited,
    *,
    is_named: bool,
) -> Exclusion:
    """Find the persons and the uses of their rows. The caller holds the data set's lock."""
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
    survey = survey_versions(vault, folder, latest, after, registered, inherited.undecided, given if is_named else None)
    if is_named and survey.matches is not None and survey.matches.is_listed.all():
        raise InvalidArgument(
            Message.of("all rows of {name} match: check --column, or run {lepton data remove} {name}", name=name)
        )
    uses = uses_of_all(session, vault, survey.retired)
    new = replace(given, ids=new_ids)
    exclusion = Exclusion(latest, before, after, new, registered, recorded, missing, survey, uses)
    if is_named:
        _require_single_ids(vault, exclusion)
    return exclusion


async def describe(say: Callable[[str], None], vault: Vault, exclusion: Exclusion, given: IdList) -> Question:
    """Say what the operator should check, and return this data set's part of the question."""
    latest, new, matches = exclusion.latest, exclusion.new.ids, exclusion.survey.matches
    repeated = len(given.ids) - len(new)
    for note in (*(matches.notes if matches else ()), *_unmatched_notes(exclusion.unmatched, repeated)):
        say(note)
    words = Message.of(
        "Exclude {ids} in column {column} from {name}, which removes {rows}?",
        ids=counted(len(new), "id"),
        column=given.column,
        name=latest.name,
        rows=counted(exclusion.rows, "row"),
    )
    effects = [use.effect for use in exclusion.uses]
    if exclusion.rows and exclusion.registered:
        effects.append(Message.of("All members see that there is a new version."))
    if len(exclusion.unmatched) == len(given.ids):
        warning = await run_in_thread(lambda: _no_match_warning(vault, latest, given.column, new, exclusion.after))
        say(warning)
        words = Message.of("No id matches column {column}. {question}", column=given.column, question=words)
        effects.insert(0, warning)
    for number, rows in sorted(exclusion.survey.earlier_rows.items()):
        effects.append(
            Message.of(
                "This also removes {rows} from version {number} of {name}.",
                rows=counted(rows, "row"),
                number=number,
                name=latest.name,
            )
        )
    for number, error in sorted(exclusion.survey.unsearchable.items()):
        effects.append(
            Message.of(
                "This pauses version {number} of {name}, which cannot be searched: {error}",
                number=number,
                name=latest.name,
                error=error,
            )
        )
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


async def finish(session: Session, vault: Vault, exclusion: Exclusion, replacements: Replacements) -> Excluded:
    """Register the latest version."""
    latest, registered, name = exclusion.latest, exclusion.registered, exclusion.latest.name
    version = replacements.added.get(latest.number, latest)
    earlier = {number: added.number for number, added in replacements.added.items() if number != latest.number}
    stopped = tuple(use.name for use in exclusion.uses)
    result = Excluded(version.number, exclusion.rows, exclusion.unmatched, stopped, None, False, replaced=earlier)
    if version.copy_of is not None or vault.exclusions.retired_by(version.root):
        return result
    if version.kind != latest.kind:
        session.say(Message.of("version {number} is a Parquet file, with the same values", number=version.number))
    outcome = await _publish(session, vault, version, registered) if registered else None
    is_pending = bool(registered) and outcome is None and all(entry.commitment != version.root for entry in registered)
    if not registered and not version.transaction and any(one.transaction for one in vault.records.look(name)[0]):
        is_pending = True
        session.say(
            Message.finding(
                "version-unregistered",
                "version {number} still has to be registered, and replicas of earlier ones may still be served: this "
                "folder's ledger lacks {name}, as after a restore. Repeat this command once it has caught up",
                number=version.number,
                name=name,
            )
        )
    return replace(result, outcome=outcome, is_pending=is_pending)


async def register_replacement(session: Session, vault: Vault, version: Version) -> None:
    """Register it if it replaces the latest version of a registered data set."""
    registered = await run_in_thread(lambda: registered_versions(Folder(session.folder), version.data))
    if registered and version.copy_of is None:
        await _publish(session, vault, version, registered)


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


def _pause_warning(name: str, missing: Iterable[str]) -> str:
    return Message.finding(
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
    session.say(vault.pauses.why_paused(name) or Message.of("{name} is no longer paused", name=name))


def latest_version(vault: Vault, name: str) -> Version:
    """The version of an own data set from which persons are excluded. Raises `InvalidArgument` and `VaultError`."""
    records, short_name = vault.records_of(name)
    if records is not vault.records:
        raise InvalidArgument(
            Message.of(
                "only its owner can exclude persons from {name}; delete your copy: {lepton data remove}", name=name
            )
        )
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
    hints = [hint for hint in read_as if hint != given.by]
    if all(map(names_encoding, hints)):
        hints = list(effective_hints([*(hint for hint in before.read_as if hint != "codes"), *hints]))
    return replace(before, lists=tuple(lists), read_as=(*hints, *["codes"] * (given.by == "codes"))), new


def _require_choice_of_rows(vault: Vault, latest: Version, column: str, read_as: Sequence[str]) -> None:
    """The new version is a Parquet file, which cannot say which rows were hidden."""
    source = stored_table(vault, latest).source
    rows = open_rows(source, columns=[column], texts={column: ()}, only=True, read_as=parse_read_as(read_as))
    if any(Message(note).code == HIDDEN_ROWS for note in rows.notes):
        raise InvalidArgument(
            Message.of(
                "the workbook {name} hides some rows, so nothing was excluded yet. If your approvals read "
                "only the visible rows, repeat this with --read-as visible-rows, even for a person whose "
                "row is hidden. Otherwise, pass --read-as all-rows",
                name=latest.name,
            )
        )


def _with_earlier_choice_of_rows(after: Exclusions, before: Exclusions) -> Exclusions:
    """Approvals rely on the record to tell whether hidden rows were copied, so only a workbook can change that."""
    choices = (VISIBLE_ROWS, ALL_ROWS)
    others = [hint for hint in after.read_as if hint not in choices]
    earlier = [hint for hint in before.read_as if hint in choices]
    return replace(after, read_as=(*others, *earlier))


def _require_single_ids(vault: Vault, exclusion: Exclusion) -> None:
    """Several ids on one line would exclude nobody. Splitting it could exclude the wrong persons, for good."""

    def has_rows(parts: Sequence[str]) -> bool:
        ids = replace(exclusion.new, ids=tuple(parts))
        try:
            return bool(find_excluded(stored_table(vault, exclusion.latest), [ids], exclusion.after).found)
        except ExplainedError:
            return False  # The survey reports a version that cannot be searched.

    if (line := first_list(exclusion.unmatched, has_rows)) is not None:
        raise InvalidArgument(
            Message.of(
                "nobody was excluded, because {line!r} matches no row, and seems to be several ids. Write one id on "
                "each line",
                line=line,
            )
        )


def _no_match_warning(vault: Vault, latest: Version, column: str, ids: Sequence[str], exclusions: Exclusions) -> str:
    advice = Message.of("Check {--column}.")
    with suppress(TableError):
        if names := columns_with(stored_table(vault, latest).source, ids, parse_read_as(exclusions.read_as)):
            advice = Message.of("Did you mean {--column} {names}? Ids match there.", names=" or ".join(names[:5]))
    return Message.finding(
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
        yield Message.finding(
            "ids-unmatched",
            "no row has these ids, so check them: {ids}. They are stored anyway, and kept out of later versions",
            ids=", ".join(map(repr, unmatched)),
        )
    if repeated:
        yield Message.of("already excluded: {ids}", ids=counted(repeated, "id"))


def _stop_uses(vault: Vault, folder: Folder, exclusion: Exclusion) -> None:
    name = exclusion.latest.name
    survey = exclusion.survey
    # This raises the folder's format, so that no daemon that would ignore the exclusion opens it.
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
            Message.finding(
                "exclusion-pending",
                "the exclusion is in force, but version {number} is not on the ledger yet, so new jobs and fetches "
                "cannot use it. Repeat this command once the ledger is reachable. Cause: {error}",
                number=version.number,
                error=error,
            )
        )
        return None
