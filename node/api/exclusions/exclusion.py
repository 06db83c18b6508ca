"""Excludes persons from data sets, and replaces the versions that have them. See docs/opt-out.md."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.api.data_results import Excluded
from node.api.datasets.derivation import Passed
from node.api.datasets.lineage import survivors
from node.api.errors import InvalidArgument
from node.api.exclusions.changed_ids import changed_id_warnings
from node.api.exclusions.erasure import erasure_advice
from node.api.exclusions.inheritance import Inheritance
from node.api.exclusions.overlaps import other_data_sets_with, relatives_with
from node.api.exclusions.remains import exposure, leftovers
from node.api.exclusions.replacement import replace_paused
from node.api.exclusions.steps import (
    Exclusion,
    describe,
    enforce,
    finish,
    latest_version,
    prepare,
)
from node.api.exclusions.stopped_versions import StoppedVersions, enforce_stop, plan_stop
from node.api.oversight.stopping import locate
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.edge.vault import Vault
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
        named = names
        names = [each for each in dict.fromkeys([*names, *derived]) if each in prepared]
        exclusions = [prepared[each] for each in names]
        questions = [
            await describe(_naming(session, one, names), vault, one, lists[one.latest.name]) for one in exclusions
        ]
        for note in stop.notes:
            session.say(note)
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
        notes += [*stop.notes, *(use.effect for use in stop.uses)]
        session.confirm(Question(words=words, notes=tuple(dict.fromkeys([*notes, *exposed]))))
        # All stop first, so that a version that cannot be written leaves no data set in use.
        source = next(each for each in prepared if each in named)
        await enforce(session, vault, prepared[source])
        # Before the descendants' own exclusions, because a version keeps the cause that has stopped it.
        await run_in_thread(partial(enforce_stop, folder, vault, source, stop))
        for each in prepared:
            if each != source:
                await enforce(session, vault, prepared[each])
        searched = {root for one in exclusions for root in one.survey.searched}
        replacements = {
            each: await run_in_thread(partial(replace_paused, vault, folder, each, searched))
            for each in dict.fromkeys([*names, *derived])
        }
    first, *others = [await finish(session, vault, prepared[each], replacements[each]) for each in names]
    for own in replacements.values():
        for finding in own.remaining:
            session.say(finding.advice)
    advice = await run_in_thread(lambda: [*leftovers(session, vault, places), *erasure_advice(session, vault, places)])
    # `--yes` skips the question, so its warnings are repeated.
    for note in dict.fromkeys([*exposed, *advice]):
        session.say(note)
    first = replace(first, stopped=tuple(dict.fromkeys([*first.stopped, *(use.name for use in stop.uses)])))
    return replace(first, also=dict(zip(names[1:], others, strict=True)), elsewhere=overlaps.names + relatives.names)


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
    """By data set, sources first: its exclusion and its ids. Then the versions that pause instead."""
    prepared: dict[str, Exclusion] = {}
    lists: dict[str, IdList] = {}
    inheritance = Inheritance(vault, Folder(session.folder), names)
    for name in inheritance.in_order({*names, *derived}):
        real = {id_ for each in names if each in prepared for id_ in prepared[each].survey.found}
        own = inheritance.inherit(name, real)
        if name in names:
            lists[name] = given
        elif not own.lists:
            # A linkage matched none of these persons, or they cannot be found.
            continue
        elif not vault.records.numbers(name):
            inheritance.stopped[name] = "is not in the vault"
            inheritance.passed[name] = Passed(own.lists, vault.exclusions.read(name))
            continue
        else:
            lists[name] = own.lists[0]
        # The other hints describe the first data set's file.
        hints = read_as if name == names[0] else [*own.read_as, *(hint for hint in read_as if hint == lists[name].by)]
        try:
            exclusion = prepare(session, vault, name, lists[name], hints, own, is_named=name in names)
        except ExplainedError as error:
            if name in names:
                raise
            inheritance.stopped[name] = f"cannot be searched ({error})"
            continue
        prepared[name] = exclusion
        inheritance.passed[name] = Passed(tuple(dict.fromkeys([lists[name], *own.lists])), exclusion.survey.exclusions)
        if name not in names:
            # A join leaves out many persons, so only the sources report ids without a row.
            exclusion.survey.found.update(lists[name].ids)
    return prepared, lists, plan_stop(session, vault, inheritance.stopped, inheritance.undecided, prepared)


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
