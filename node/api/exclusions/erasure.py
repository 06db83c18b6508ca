"""Deletes the versions that opt-outs have retired, and says which copies are out of reach."""

import shlex
from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from node.api.data_results import Erased
from node.api.datasets.exported_files import exported_files
from node.api.datasets.removal import delete, name_of, remove_command
from node.api.exclusions.remains import fetched_sources, release_command, retired_replicas, untraced
from node.api.exclusions.steps import register_replacement
from node.api.oversight.stop_notes import sent_files
from node.api.oversight.stopping import locate
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import lineage_of, retired_versions, retiring_data_set
from node.app.consent.datasets.replaced import paused_versions
from node.app.consent.exclusions.replacement import Finding, examine, replace_paused
from node.app.consent.exclusions.task_traces import TaskTraces, result_notes, running_notes, task_traces
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.base.messages import Message
from node.edge.vault import Vault, Version

_OUTSIDE: Final = Message.of(
    "Backups from before the erasure, your original and extracted files, plain files in your member's "
    "data folder, saved predictions, temporary lepton-* folders that a killed process has left, and "
    "the models, results and outputs of jobs and studies, and the finished results of tasks, are not "
    "changed. The vault keeps the excluded ids, encrypted, to apply them to later versions."
)


async def erase(session: Session, name: str | None) -> Erased:
    """See `Data.erase`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    retired = await run_in_thread(lambda: retired_versions(folder, vault))
    _, damages = await run_in_thread(vault.look)
    excluded = {vault.full_name(each) for each in vault.exclusions.all()}
    excluded |= {exclusion.data for exclusion in lineage_of(folder).exclusions()}
    named = sorted(excluded) if name is None else [_known(session, vault, name, excluded)]
    scope = await run_in_thread(lambda: _scope(session, vault, named))
    versions = [version for version, cause in retired if scope & {version.data, vault.full_name(cause)}]
    retired_in_scope = tuple(versions)
    erased = {vault.full_name(each.name) for each in vault.records.traces() if retiring_data_set(folder, each.root)}
    affected = (scope & (excluded | erased)) | {version.data for version in versions}

    findings = await run_in_thread(partial(_examine_paused, vault, folder, versions))
    replaceable = [finding.version for finding in findings if finding.is_replaceable]
    staying = [finding for finding in findings if not (finding.is_replaceable or finding.has_only_excluded)]
    kept = _undecided(vault, scope)
    for damage in (damage for damage in damages if damage.data in affected):
        kept.append(
            Message.of(
                "Version {number} of {name} is damaged, and may have excluded persons. To delete it, run: {command}",
                number=damage.number,
                name=name_of(session, damage),
                command=remove_command(session, damage),
            )
        )
    versions = _except(versions, staying)
    attachments = (await run_in_thread(lambda: locate(session, affected))).attachments
    inputs = {each.permit.name.subject[:12]: each.leftovers for each in attachments if each.leftovers}
    readers = await run_in_thread(lambda: list(task_traces(folder, affected)))
    logged = [reader for reader in readers if reader.files]
    if versions or inputs or logged:
        session.confirm(_question(session, versions, replaceable, inputs, logged))

    for data_set in sorted({version.name for version in replaceable}):
        failed = await _replace(session, vault, data_set)
        staying += [finding for finding in failed if finding.version in replaceable]
    versions = _except(versions, staying)
    kept[:0] = [finding.advice for finding in staying]
    for task, paths in inputs.items():
        for path in paths:
            path.unlink(missing_ok=True)
        session.say(Message.of("deleted the input files of task {id}", id=task))
    for reader in logged:
        await run_in_thread(reader.delete)
        session.say(Message.of("deleted the logs and unsent results of task {id}", id=reader.name))
    kept += running_notes(readers)
    # The opt-out has already ended or paused their uses.
    removed = [replace(await delete(session, vault, version), ended=()) for version in versions]
    for each in (each for each in removed if each.strays.fault):
        kept.append(
            Message.of(
                "Could not delete the chunks of version {number} of {name}: {fault}. To retry, run: "
                "{lepton data verify}",
                number=each.version,
                name=each.name,
                fault=each.strays.fault,
            )
        )
    unreachable = await run_in_thread(lambda: tuple(_unreachable(session, vault, affected, retired_in_scope)))
    return Erased(tuple(removed), tuple(kept), (*result_notes(readers), *unreachable))


def erasure_advice(session: Session, vault: Vault, names: Collection[str]) -> Iterator[str]:
    """How to erase what an opt-out from these data sets has retired. Blocks."""
    causes = {vault.full_name(cause) for _, cause in retired_versions(Folder(session.folder), vault)}
    advised: set[str] = set()
    scopes = {name: _scope(session, vault, [vault.full_name(name)]) for name in names}
    # One command may cover several of them.
    for name in sorted(names, key=lambda name: len(scopes[name]), reverse=True):
        if causes & (scopes[name] - advised):
            advised |= scopes[name]
            yield Message.of(
                "to delete the versions that still have these persons, run: {lepton data erase} {name}",
                name=shlex.quote(name),
            )


def _scope(session: Session, vault: Vault, data_sets: Collection[str]) -> set[str]:
    """These, and all that their opt-outs have covered."""
    own = [data.partition("/")[2] for data in data_sets if data.startswith(vault.full_name(""))]
    reached = [vault.full_name(other) for name in own for other in vault.exclusions.read(name).reached]
    places = locate(session, list(dict.fromkeys([*data_sets, *reached])))
    return {*places.named, *places.descendants}


def _undecided(vault: Vault, scope: Collection[str]) -> list[str]:
    """Why each data set is paused that may have the persons of these opt-outs."""
    reasons = []
    for name in vault.pauses.names():
        if any(vault.full_name(source) in scope for source in vault.pauses.overlaps(name).values()):
            reasons.append(vault.pauses.why_paused(name))
    return list(filter(None, reasons))


def _examine_paused(vault: Vault, folder: Folder, retired: Collection[Version]) -> list[Finding]:
    """Search those that nothing has replaced yet."""
    names = sorted({version.name for version in retired})
    paused = [version for name in names for version in paused_versions(folder, vault.records, name)]
    return [examine(vault, folder, version) for version in paused if version in retired]


def _except(versions: Collection[Version], findings: Collection[Finding]) -> list[Version]:
    roots = {finding.version.root for finding in findings}
    return [version for version in versions if version.root not in roots]


async def _replace(session: Session, vault: Vault, name: str) -> list[Finding]:
    """Returns the versions that stay paused."""
    with vault.exclusions.locked(name):
        replacements = await run_in_thread(partial(replace_paused, vault, Folder(session.folder), name))
    for number, added in replacements.added.items():
        session.say(
            Message.of("version {new} of {name} replaces version {old}", new=added.number, name=name, old=number)
        )
        await register_replacement(session, vault, added)
    return replacements.remaining


def _question(
    session: Session,
    versions: Collection[Version],
    replaceable: Collection[Version],
    tasks: Collection[str],
    readers: Collection[TaskTraces],
) -> Question:
    notes = [
        Message.of(
            "This first copies the other persons of version {number} of {name}.", number=each.number, name=each.name
        )
        for each in replaceable
    ]
    notes += [
        Message.of("This deletes version {number} of {name}.", number=each.number, name=name_of(session, each))
        for each in versions
    ]
    notes += [Message.of("This deletes the input files of task {id}, which has ended.", id=task) for task in tasks]
    notes += [
        Message.of("This deletes the logs and unsent results of task {id}.", id=reader.name) for reader in readers
    ]
    what = counted(len(versions), "retired version") if versions else Message.of("these files")
    return Question(words=Message.of("Erase {what}? This cannot be undone.", what=what), notes=tuple(notes))


def _known(session: Session, vault: Vault, name: str, excluded: Collection[str]) -> str:
    """As `owner/name`. Raises `VaultError` for a name that the vault has never had."""
    data = session.full_name(name)
    if data not in excluded:
        records, short_name = vault.records_of(name)
        if not records.last_at_removal(short_name):
            records.version(short_name)
    return data


def _unreachable(
    session: Session, vault: Vault, data_sets: Collection[str], retired: Collection[Version]
) -> Iterator[str]:
    if not data_sets:
        return
    folder = Folder(session.folder)
    places = locate(session, data_sets)
    for replica in retired_replicas(folder, places):
        yield (
            Message.of(
                "{org} still has an encrypted replica of version {number} of {name}. To have it deleted, "
                "run: {command}",
                org=replica.holder,
                number=replica.number,
                name=replica.data.partition("/")[2],
                command=release_command(replica),
            )
        )
    for data, orgs in places.holders.items():
        for org in orgs:
            yield Message.of(
                "{org} may have fetched {name} before the opt-out. Ask it to delete that copy.",
                org=org,
                name=data.partition("/")[2],
            )
    yield from fetched_sources(folder, vault, places)
    yield from sent_files(places)
    yield from untraced(places)
    # An earlier command may have erased the version.
    yield from exported_files(
        folder, retired, lambda data, root: data in data_sets and bool(retiring_data_set(folder, root))
    )
    yield _OUTSIDE
