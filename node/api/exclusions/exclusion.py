"""Excludes persons from data sets, and replaces the versions that have them. See docs/opt-out.md."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from node.api.data_results import Excluded
from node.api.datasets.lineage import survivors
from node.api.errors import InvalidArgument
from node.api.exclusions.changed_ids import changed_id_warnings
from node.api.exclusions.erasure import erasure_advice
from node.api.exclusions.planning import Plan, Planner
from node.api.exclusions.remains import exposure, leftovers
from node.api.exclusions.steps import Exclusion, describe, enforce, finish, latest_version
from node.api.exclusions.stopped_versions import enforce_stop
from node.api.oversight.stopping import locate
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.whereabouts import Whereabouts
from node.app.consent.exclusions.pausing import pause, settle_excluded
from node.app.consent.exclusions.replacement import replace_paused
from node.app.folder.settings import Folder
from node.app.folder.settings_file import fallback_encoding
from node.base.messages import Message
from node.base.read_hints import ENCODING, FALLBACK_ENCODING, names_encoding, with_fallback
from node.edge.vault import Vault
from node.edge.vault.exclusions import IdList
from node.tables import parse_read_as
from node.tables.cache import caching_reads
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
    # The list's encoding must not garble a data set that is UTF-8.
    fallbacks = [FALLBACK_ENCODING + hint.removeprefix(ENCODING) for hint in read_as if hint.startswith(ENCODING)]
    read_as = [*fallbacks, *(hint for hint in read_as if not hint.startswith(ENCODING))]
    further = [also] if isinstance(also, str) else also
    for each in (name, *further):
        _require_not_only_in_descendants(session, vault, each)
    named = list(dict.fromkeys(latest_version(vault, each).name for each in (name, *further)))
    with ExitStack() as locks, caching_reads(keeps_all_rows=True):

        @cache
        def lock(data_set: str) -> None:
            locks.enter_context(vault.exclusions.locked(data_set))

        plan = await run_in_thread(lambda: Planner(session, vault, lock).plan(named, given, read_as))
        places = await run_in_thread(partial(locate, session, [session.full_name(each) for each in plan.targets]))
        names = [each for each in dict.fromkeys([*named, *plan.covered]) if each in plan.prepared]
        exposed = await _confirm(session, vault, plan, names, places)
        await _enforce(session, vault, plan)
        searched = {root for one in plan.prepared.values() for root in one.survey.searched}
        replacements = {
            each: await run_in_thread(partial(replace_paused, vault, folder, each, searched)) for each in plan.covered
        }
        await run_in_thread(partial(settle_excluded, vault, plan.covered))
    first, *others = [await finish(session, vault, plan.prepared[each], replacements[each]) for each in names]
    for own in replacements.values():
        for finding in own.remaining:
            session.say(finding.advice)
    advice = await run_in_thread(lambda: [*leftovers(session, vault, places), *erasure_advice(session, vault, named)])
    # `--yes` skips the question, so its warnings are repeated.
    for note in dict.fromkeys([*exposed, *advice]):
        session.say(note)
    stopped = tuple(dict.fromkeys([*first.stopped, *(use.name for use in plan.stop.uses)]))
    paused = tuple(dict.fromkeys(each.name for each in plan.suspects))
    return replace(first, stopped=stopped, also=dict(zip(names[1:], others, strict=True)), elsewhere=paused)


async def _confirm(session: Session, vault: Vault, plan: Plan, names: Sequence[str], places: Whereabouts) -> list[str]:
    """Ask one question about all the `names`. Returns its warnings about who can see the change."""
    lineage = lineage_of(Folder(session.folder))
    remaining = [each for each in plan.derived if each not in plan.stop.reasons]
    for name in (name for name, target in plan.targets.items() if target.is_named):
        find = partial(changed_id_warnings, vault, lineage, plan.prepared[name], plan.passed[name].lists[0], remaining)
        for note in await run_in_thread(find):
            session.say(note)
    questions = []
    for name in names:
        exclusion = plan.prepared[name]
        questions.append(
            await describe(_naming(session, exclusion, names), vault, exclusion, plan.passed[name].lists[0])
        )
    pauses = [*plan.stop.notes, *(suspect.note for suspect in plan.suspects)]
    for note in pauses:
        session.say(note)
    exposed = []
    if plan.stop.fingerprints or any(one.survey.retired for one in plan.prepared.values()):
        exposed = await run_in_thread(lambda: list(exposure(session, places)))
    words = Message(" ").join([*(question.words for question in questions), Message.of("This cannot be undone.")])
    notes = [note for question in questions for note in question.notes]
    notes += [*pauses, *(use.effect for use in plan.stop.uses), *exposed]
    session.confirm(Question(words=words, notes=tuple(dict.fromkeys(notes))))
    return exposed


async def _enforce(session: Session, vault: Vault, plan: Plan) -> None:
    """All stop before any is replaced, so that a version that cannot be written leaves no data set in use."""
    # A version keeps the cause that has stopped it, so the copies come last, and the stop precedes the descendants.
    copies = [name for name, target in plan.targets.items() if target.is_copy]
    order = sorted(plan.prepared, key=lambda name: name in copies)
    source = next(name for name in order if name in plan.targets)
    await enforce(session, vault, plan.prepared[source])
    await run_in_thread(partial(enforce_stop, Folder(session.folder), vault, source, plan.stop))
    for name in order:
        if name != source:
            await enforce(session, vault, plan.prepared[name])
    first = next(iter(plan.targets))
    await run_in_thread(partial(pause, vault, first, plan.suspects))
    await run_in_thread(partial(_record_reach, vault, first, plan))


def _record_reach(vault: Vault, source: str, plan: Plan) -> None:
    record = vault.exclusions.read(source)
    reached = [*record.reached, *(name for name, target in plan.targets.items() if not target.is_named)]
    vault.exclusions.keep(source, replace(record, reached=tuple(dict.fromkeys(reached))))


def _require_not_only_in_descendants(session: Session, vault: Vault, name: str) -> None:
    """The usual error for a removed data set would suggest that its persons are gone."""
    if stored := survivors(session, vault, name):
        raise InvalidArgument(
            Message.of(
                "nobody was excluded, because the vault has no version of {name}. Its rows are still in "
                "{others}: exclude the persons from those, or remove them",
                name=name,
                others=", ".join(stored),
            )
        )


async def _read_list(
    session: Session, column: str, ids: Path | str | Iterable[str | int], read_as: Sequence[str]
) -> IdList:
    by, *others = sorted({"codes", "labels"} & set(read_as)) or [""]
    if others:
        raise InvalidArgument(Message.of("pass either --read-as codes or --read-as labels"))
    if not isinstance(ids, Path | str):
        listed = clean_ids(map(_id_text, ids), Message.of("the list"))
    else:
        hints = with_fallback(list(filter(names_encoding, read_as)), fallback_encoding(session.folder))
        listed = await run_in_thread(lambda: read_ids(Path(ids), column, by, session.say, parse_read_as(hints)))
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
