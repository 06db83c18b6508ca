"""Excludes persons from data sets, and stops the use of the versions that have them. See docs/opt-out.md."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node.api.data_results import Excluded
from node.api.datasets.derivation import Inherited, Passed, inherited
from node.api.errors import InvalidArgument
from node.api.exclusions.changed_ids import changed_id_warnings, has_retyped_ids
from node.api.exclusions.erasure import erasure_advice
from node.api.exclusions.linked import inherited_by_linked, is_linked
from node.api.exclusions.overlaps import other_data_sets_with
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
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import descendants, lineage_of, record_exclusion
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault
from node.edge.vault.exclusions import IdList
from node.tables.ids import clean_ids, read_ids

_RETYPED = "has converted the ids to numbers or dates"


@dataclass(frozen=True, slots=True)
class _Stop:
    """A derived data set that gets no version without the persons."""

    source: str
    reason: str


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
    given = await _read_list(session, column, ids, read_as)
    further = [also] if isinstance(also, str) else also
    for each in (name, *further):
        _require_not_only_in_descendants(session, vault, each)
    names = list(dict.fromkeys(latest_version(vault, each).name for each in (name, *further)))
    with ExitStack() as locks:
        for each in names:
            locks.enter_context(vault.exclusions.locked(each))
        derived = descendants(Folder(session.folder), [session.full_name(each) for each in names])
        for each in (each for each in derived if each not in names):
            locks.enter_context(vault.exclusions.locked(each))
        prepared, lists, stopped = await run_in_thread(
            partial(_prepare_all, session, vault, names, derived, given, read_as)
        )
        lineage = lineage_of(Folder(session.folder))
        remaining = [each for each in derived if each not in stopped and each not in names]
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
        for each, stop in stopped.items():
            if vault.records.numbers(each):
                session.say(f"{each} {stop.reason}, so all its versions stop. Derive it again")
        overlaps = await run_in_thread(lambda: other_data_sets_with(vault, given, names))
        for note in overlaps.notes:
            session.say(note)
        words = " ".join([*(question.words for question in questions), "This cannot be undone."])
        notes = dict.fromkeys(note for question in questions for note in question.notes)
        session.confirm(Question(words=words, notes=tuple(notes)))
        # All stop first, so that a version that cannot be written leaves no data set in use.
        for one in exclusions:
            await enforce(session, vault, one)
        for each, stop in stopped.items():
            await run_in_thread(partial(_retire_all, session, vault, each, stop.source))
        versions = [await add_versions(session, vault, one) for one in exclusions]
    pairs = zip(exclusions, versions, strict=True)
    first, *others = [await finish(session, vault, one, version, names) for one, version in pairs]
    for note in erasure_advice(session, vault, names):
        session.say(note)
    return replace(first, also=dict(zip(names[1:], others, strict=True)), elsewhere=overlaps.names)


async def resume(session: Session, name: str) -> None:
    """See `Data.resume`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    name = name.removeprefix(f"{session.settings.org}/")
    data = f"{session.settings.org}/{name}"
    await run_in_thread(lambda: check_for_losses(vault, folder, name, registered_versions(folder, data)))
    if name not in vault.pauses.names():
        raise InvalidArgument(
            Message.of("{name} is not a paused data set of this member; to see those, run: {lepton status}", name=name)
        )
    missing = vault.pauses.missing(name)
    descriptions = sorted(missing.values())
    words = f"Confirm that no exclusion from {name} is missing? If one is, persons who opted out are used again."
    session.confirm(Question(words=words, notes=tuple(f"The vault lacks {text}." for text in descriptions)))
    await session.require_record("data-resumed", data=data, missing=descriptions)
    for change in missing:
        vault.pauses.settle(name, change)


def _require_not_only_in_descendants(session: Session, vault: Vault, name: str) -> None:
    """The usual error for a removed data set would suggest that its persons are gone."""
    records, short_name = vault.records_of(name)
    if records.numbers(short_name):
        return
    derived = descendants(Folder(session.folder), [session.full_name(name)])
    if stored := [each for each in derived if vault.records.numbers(each)]:
        raise InvalidArgument(
            f"nobody was excluded, because the vault has no version of {name}. Its rows are still in "
            f"{', '.join(stored)}: exclude the persons from those, or remove them"
        )


def _prepare_all(
    session: Session, vault: Vault, names: Sequence[str], derived: Sequence[str], given: IdList, read_as: Sequence[str]
) -> tuple[dict[str, Exclusion], dict[str, IdList], dict[str, _Stop]]:
    """By data set: its exclusion and its ids, or else why it stops."""
    prepared: dict[str, Exclusion] = {}
    lists: dict[str, IdList] = {}
    stopped: dict[str, _Stop] = {}
    passed: dict[str, Passed] = {}
    lineage = lineage_of(Folder(session.folder))
    # A data set has more ancestors than any of its sources, so this puts those first.
    for name in sorted(
        {*names, *derived}, key=lambda each: (len({one.data for one in lineage.ancestors(vault.full_name(each))}), each)
    ):
        own = _inherited(vault, lineage, name, names, passed, stopped)
        real = {id_ for each in names if each in prepared for id_ in prepared[each].survey.found}
        if own.lists and has_retyped_ids(vault, name, own, real):
            if name in names:
                raise InvalidArgument(f"{name} {_RETYPED}. Exclude the persons only from its source, which stops it")
            own = Inherited(why_stopped=_RETYPED)
        if name in names:
            lists[name] = given
        elif own.why_stopped:
            stopped[name] = _Stop(names[0], own.why_stopped)
            continue
        elif not own.lists:
            # A linkage matched none of these persons.
            continue
        elif not vault.records.numbers(name):
            stopped[name] = _Stop(names[0], "is not in the vault")
            passed[name] = Passed(own.lists, vault.exclusions.read(name))
            continue
        else:
            lists[name] = own.lists[0]
        # The other hints describe the first data set's file.
        hints = read_as if name == names[0] else [*own.read_as, *(hint for hint in read_as if hint == lists[name].by)]
        exclusion = prepare(session, vault, name, lists[name], hints, own)
        if exclusion is None:
            if name in names:
                raise InvalidArgument(f"all rows of {name} match: check --column, or run lepton data remove {name}")
            stopped[name] = _Stop(names[0], "has only rows of these persons")
            continue
        prepared[name] = exclusion
        passed[name] = Passed(tuple(dict.fromkeys([lists[name], *own.lists])), exclusion.survey.exclusions)
        if name not in names:
            # A join leaves out many persons, so only the sources report ids without a row.
            prepared[name].survey.found.update(lists[name].ids)
    return prepared, lists, stopped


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
        return Inherited()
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
    return inherited(ancestors, excluded)


def _was_stopped(vault: Vault, name: str) -> bool:
    stored, _ = vault.records.look(name)
    return bool(stored) and vault.exclusions.retired_by(stored[-1].root) not in (None, name)


def _retire_all(session: Session, vault: Vault, name: str, source: str) -> None:
    """Also the versions that only a replica has."""
    registered = registered_versions(Folder(session.folder), session.full_name(name))
    stored, _ = vault.records.look(name)
    retired = {entry.commitment for entry in registered} | {version.root for version in stored}
    record_exclusion(Folder(session.folder), vault, source, retired)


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
