"""Excludes persons from data sets, and stops the use of the versions that have them. See docs/opt-out.md."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.api.data_results import Excluded
from node.api.datasets.derivation import Inherited, Passed, inherited
from node.api.datasets.lineage import survivors
from node.api.errors import InvalidArgument
from node.api.exclusions.changed_ids import changed_id_warnings, has_retyped_ids
from node.api.exclusions.erasure import erasure_advice
from node.api.exclusions.linked import inherited_by_linked, is_linked
from node.api.exclusions.overlaps import other_data_sets_with, relatives_with
from node.api.exclusions.redcap_records import has_missed_records
from node.api.exclusions.remains import exposure, leftovers
from node.api.exclusions.steps import (
    Exclusion,
    add_versions,
    check_for_losses,
    describe,
    enforce,
    finish,
    latest_version,
    prepare,
    registered_versions,
)
from node.api.exclusions.stopped_versions import StoppedVersions, enforce_stop, plan_stop
from node.api.oversight.stopping import locate
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.restores import is_restored, restore_id
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault, Version
from node.edge.vault.exclusions import IdList
from node.tables.ids import clean_ids, read_ids


async def exclude(
    session: Session,
    name: str,
    column: str,
    ids: Path | str | Iterable[str | int],
    read_as: Sequence[str],
    also: Sequence[str] = (),
) -> Excluded:
    """See `Data.exclude`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    given = await _read_list(session, column, ids, read_as)
    further = [also] if isinstance(also, str) else also
    for each in (name, *further):
        _require_not_only_in_descendants(session, vault, each)
    names = list(dict.fromkeys(latest_version(vault, each).name for each in (name, *further)))
    with ExitStack() as locks:
        for each in names:
            locks.enter_context(vault.exclusions.locked(each))
        places = await run_in_thread(partial(locate, session, [session.full_name(each) for each in names]))
        derived = [data.partition("/")[2] for data in places.descendants]
        for each in derived:
            locks.enter_context(vault.exclusions.locked(each))
        prepared, lists, stop = await run_in_thread(
            partial(_prepare_all, session, vault, names, derived, given, read_as)
        )
        lineage = lineage_of(folder)
        remaining = [each for each in derived if each not in stop.reasons]
        for each in names:
            for note in await run_in_thread(
                partial(changed_id_warnings, vault, lineage, prepared[each], given, remaining)
            ):
                session.say(note)
        names = [each for each in dict.fromkeys([*names, *derived]) if each in prepared]
        exclusions = [prepared[each] for each in names]
        questions = [
            await describe(_naming(session, one, names), vault, one, lists[one.latest.name]) for one in exclusions
        ]
        for each, reason in stop.reasons.items():
            if vault.records.numbers(each):
                session.say(f"{each} {reason}, so all its versions stop. Derive it again")
        remedy = partial(Message.remedy, "also")
        overlaps = await run_in_thread(lambda: other_data_sets_with(vault, given, names, remedy))
        relatives = await run_in_thread(lambda: relatives_with(session, vault, places, given, overlaps.names))
        for note in (*overlaps.notes, *relatives.notes):
            session.say(note)
        words = " ".join([*(question.words for question in questions), "This cannot be undone."])
        exposed = []
        if stop.fingerprints or any(one.survey.retired for one in exclusions):
            exposed = await run_in_thread(lambda: list(exposure(session, places)))
        notes = [note for question in questions for note in question.notes]
        notes += [use.effect for use in stop.uses]
        session.confirm(Question(words=words, notes=tuple(dict.fromkeys([*notes, *exposed]))))
        # All stop first, so that a version that cannot be written leaves no data set in use.
        await enforce(session, vault, exclusions[0])
        # Before the descendants' own exclusions, because a version keeps the cause that has stopped it.
        await run_in_thread(partial(enforce_stop, folder, vault, names[0], stop))
        for one in exclusions[1:]:
            await enforce(session, vault, one)
        versions = [await add_versions(session, vault, one) for one in exclusions]
    pairs = zip(exclusions, versions, strict=True)
    first, *others = [await finish(session, vault, one, version) for one, version in pairs]
    advice = await run_in_thread(lambda: [*leftovers(session, vault, places), *erasure_advice(session, vault, places)])
    # `--yes` skips the question, so its warnings are repeated.
    for note in dict.fromkeys([*exposed, *advice]):
        session.say(note)
    first = replace(first, stopped=tuple(dict.fromkeys([*first.stopped, *(use.name for use in stop.uses)])))
    return replace(first, also=dict(zip(names[1:], others, strict=True)), elsewhere=overlaps.names + relatives.names)


async def resume(session: Session, name: str) -> None:
    """See `Data.resume`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    name = name.removeprefix(f"{session.settings.org}/")
    data = f"{session.settings.org}/{name}"
    await run_in_thread(lambda: check_for_losses(vault, folder, name, registered_versions(folder, data)))
    missing = vault.pauses.missing(name)
    if vault.records.numbers(name) and await run_in_thread(lambda: is_restored(folder)):
        # This ends the pause only for commands. The daemon waits for a new block in any case.
        missing[restore_id(folder)] = "any change since the backup"
    if not missing:
        raise InvalidArgument(
            Message.of("{name} is not a paused data set of this member; to see those, run: {lepton status}", name=name)
        )
    descriptions = sorted(missing.values())
    words = f"Confirm that no exclusion from {name} is missing? If one is, persons who opted out are used again."
    session.confirm(Question(words=words, notes=tuple(f"The vault lacks {text}." for text in descriptions)))
    await session.require_record("data-resumed", data=data, missing=descriptions)
    for change in missing:
        vault.pauses.settle(name, change)


def _require_not_only_in_descendants(session: Session, vault: Vault, name: str) -> None:
    """The usual error for a removed data set would suggest that its persons are gone."""
    if stored := survivors(session, vault, name):
        raise InvalidArgument(
            f"nobody was excluded, because the vault has no version of {name}. Its rows are still in "
            f"{', '.join(stored)}: exclude the persons from those, or remove them"
        )


def _prepare_all(
    session: Session, vault: Vault, names: Sequence[str], derived: Sequence[str], given: IdList, read_as: Sequence[str]
) -> tuple[dict[str, Exclusion], dict[str, IdList], StoppedVersions]:
    """By data set: its exclusion and its ids. Then what stops instead."""
    prepared: dict[str, Exclusion] = {}
    lists: dict[str, IdList] = {}
    stopped: dict[str, str] = {}
    stale: set[Digest] = set()
    passed: dict[str, Passed] = {}
    lineage = lineage_of(Folder(session.folder))
    # A data set has more ancestors than any of its sources, so this puts those first.
    for name in sorted(
        {*names, *derived}, key=lambda each: (len({one.data for one in lineage.ancestors(vault.full_name(each))}), each)
    ):
        own = _inherited(vault, lineage, name, names, passed, stopped)
        real = {id_ for each in names if each in prepared for id_ in prepared[each].survey.found}
        if own.lists and (reason := _why_missed(vault, lineage, name, own, real, passed)):
            if name in names:
                raise InvalidArgument(f"{name} {reason}. Exclude the persons only from its source, which stops it")
            own = Inherited(why_stopped=reason)
        if name in names:
            lists[name] = given
        elif own.why_stopped:
            stopped[name] = own.why_stopped
            continue
        elif not own.lists:
            # A linkage matched none of these persons.
            continue
        elif not vault.records.numbers(name):
            stopped[name] = "is not in the vault"
            passed[name] = Passed(own.lists, vault.exclusions.read(name))
            continue
        else:
            lists[name] = own.lists[0]
        # The other hints describe the first data set's file.
        hints = read_as if name == names[0] else [*own.read_as, *(hint for hint in read_as if hint == lists[name].by)]
        try:
            exclusion = prepare(session, vault, name, lists[name], hints, own)
        except ExplainedError as error:
            if name in names:
                raise
            stopped[name] = f"cannot be searched ({error})"
            continue
        if exclusion is None:
            if name in names:
                raise InvalidArgument(
                    Message.of(
                        "all rows of {name} match: check --column, or run {lepton data remove} {name}", name=name
                    )
                )
            stopped[name] = "has only rows of these persons"
            continue
        prepared[name] = exclusion
        stale |= own.stale
        passed[name] = Passed(tuple(dict.fromkeys([lists[name], *own.lists])), exclusion.survey.exclusions)
        if name not in names:
            # A join leaves out many persons, so only the sources report ids without a row.
            prepared[name].survey.found.update(lists[name].ids)
    return prepared, lists, plan_stop(session, vault, stopped, stale, prepared)


def _why_missed(
    vault: Vault, lineage: Lineage, name: str, own: Inherited, real: Collection[str], passed: Mapping[str, Passed]
) -> str:
    """Why a search of a join for the inherited ids would miss some of the persons' rows, if so."""
    if has_retyped_ids(vault, name, own, real):
        return "has converted the ids to numbers or dates"
    if has_missed_records(vault, lineage, name, own, passed):
        return "has rows of these persons' REDCap records without their ids"
    return ""


def _inherited(
    vault: Vault,
    lineage: Lineage,
    name: str,
    names: Collection[str],
    passed: Mapping[str, Passed],
    stopped: Collection[str],
) -> Inherited:
    """What a data set inherits from the named ones. Behind a linkage, only its data set passes exclusions on."""
    ancestors = lineage.ancestors(vault.full_name(name))
    if not ancestors:
        return Inherited() if name in names else Inherited(why_stopped="has lost the record of its sources")
    if name not in names and _was_stopped(vault, name):
        # A new version would bring back the persons of that exclusion.
        return Inherited(why_stopped="was stopped by an earlier exclusion")
    own = {each.data: each.data.partition("/")[2] for each in ancestors if each.grant is None}
    if is_linked(ancestors):
        sources = {ancestors[0].data}
    else:
        direct = (each.data for each in ancestors if each.data in own and each.linkage is None)
        sources = {data for data in direct if own[data] in names or is_linked(lineage.ancestors(data))}
    for source in sorted(own[data] for data in sources):
        if source in stopped and source not in passed:
            return Inherited(why_stopped=f"is derived from {source}, which stops")
    excluded = {data: passed[own[data]] for data in sources if own[data] in passed}
    if excluded and is_linked(ancestors):
        return inherited_by_linked(vault, name, ancestors[0], excluded[ancestors[0].data])
    if (latest := _latest(vault, name)) is None:
        return inherited(ancestors, excluded)
    return _inherited_by_join(vault, lineage, latest, excluded)


def _inherited_by_join(vault: Vault, lineage: Lineage, latest: Version, excluded: Mapping[str, Passed]) -> Inherited:
    """The latest version decides in which columns the ids are."""
    by_root = {
        version.root: inherited(lineage.ancestors_at(version.data, version.copy_of or version.root), excluded)
        for version in vault.records.look(latest.name)[0]
    }
    own = by_root[latest.root]
    unstopped = (root for root in by_root if vault.exclusions.retired_by(root) in (None, latest.name))
    stale = (root for root in unstopped if set(by_root[root].lists) != set(own.lists))
    return replace(own, stale=frozenset(stale))


def _latest(vault: Vault, name: str) -> Version | None:
    """A study copy counts only if there is nothing else."""
    return max(vault.records.look(name)[0], key=lambda each: (each.copy_of is None, each.number), default=None)


def _was_stopped(vault: Vault, name: str) -> bool:
    latest = _latest(vault, name)
    return latest is not None and vault.exclusions.retired_by(latest.root) not in (None, name)


async def _read_list(
    session: Session, column: str, ids: Path | str | Iterable[str | int], read_as: Sequence[str]
) -> IdList:
    by, *others = sorted({"codes", "labels"} & set(read_as)) or [""]
    if others:
        raise InvalidArgument("pass either --read-as codes or --read-as labels")
    if not isinstance(ids, Path | str):
        listed = clean_ids(map(_id_text, ids), "the list")
    else:
        listed = await run_in_thread(lambda: read_ids(Path(ids), column, by, session.say))
    return IdList(column, tuple(listed), by)


def _id_text(id_: object) -> str:
    if not isinstance(id_, str) and (isinstance(id_, bool) or not hasattr(id_, "__index__")):
        raise InvalidArgument(f"ids must be text or integers, but one has the type {type(id_).__name__}")
    return str(id_)


def _naming(session: Session, exclusion: Exclusion, names: Sequence[str]) -> Callable[[str], None]:
    """A `say` whose notes begin with their data set, if there are several."""
    if len(names) == 1:
        return session.say
    return lambda note: session.say(Message(f"{exclusion.latest.name}: ", note))
