"""Deletes versions from the vault, and says where their rows remain. Works without the daemon."""

import shlex
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from node.api.data_results import Removed
from node.api.datasets.availability import publish_availability
from node.api.datasets.exported_files import exported_files
from node.api.datasets.lineage import stored_version
from node.api.datasets.uses import Use, remaining_uses, uses_of
from node.api.datasets.versions import find_corruption, read_replicas, trail_fields
from node.api.errors import InvalidArgument
from node.api.oversight.stop_notes import derived_access, held_keys, sent_files
from node.api.oversight.stopping import locate, shown_to
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.exclusions import identities_of, versions_among
from node.app.consent.datasets.fetched import leftovers
from node.app.consent.datasets.lineage import lineage_of, retired_versions
from node.app.consent.datasets.whereabouts import Whereabouts
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import has_blocks, stored_ledger
from node.app.text.timestamps import now_ms
from node.app.text.units import counted
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.types import Digest, data_owner
from node.edge.vault import Damage, Vault, Version

_STATEMENT: Final = Message.of(
    "Once a grant has ended and your vault has none of its rows, your daemon signs a statement of "
    "deletion, which all members can read. Delete your exported files and older backups yourself."
)


async def remove(session: Session, name: str, number: int | None, *, with_derived: bool) -> Removed:
    """See `Data.remove`."""
    vault = await session.vault()
    if (damage := find_corruption(vault, name, number)) is not None:
        return await _remove_damaged(session, vault, damage, with_derived=with_derived)
    records, short_name = vault.records_of(name)
    places = await run_in_thread(lambda: locate(session, [session.full_name(name)]))
    if with_derived and number is None and not records.numbers(short_name):
        orphans = [version for version in vault.look()[0] if version.data in places.descendants]
        if orphans:
            return await _remove_descendants(session, vault, places, orphans)
    selected = await run_in_thread(lambda: stored_version(session, vault, name, number))
    if selected.received is not None:
        places = await run_in_thread(lambda: _with_added_copies(session, vault, places, selected))
    made_from = _made_from(Folder(session.folder), vault, selected, places.descendants)
    derived = made_from if with_derived else []
    if not with_derived:
        _require_choice(session, selected, made_from)

    for note in _remaining_uses(session, selected, records.look(short_name)[0]):
        session.say(note)
    for note in _remaining_rows(session, vault, places, [selected, *derived]):
        session.say(note)
    session.confirm(_question(session, name, selected, derived))

    # The source goes last, so that an interrupted command can be repeated.
    also = [await delete(session, vault, version) for version in derived]
    return replace(await delete(session, vault, selected), derived=tuple(also))


async def remove_ended(session: Session, name: str, number: int | None) -> Removed:
    """Delete a fetched data set's `leftovers`. The result is that of the last version, and has the others."""
    data = session.full_name(name)
    if number is not None or data_owner(data) == session.settings.org:
        raise InvalidArgument("the option `ended` takes another member's data set, as OWNER/NAME, and no version")
    vault = await session.vault()
    versions = await run_in_thread(lambda: _ended_versions(session, data))
    places = await run_in_thread(lambda: locate(session, [data]))
    for version in versions:
        if version.received is not None:
            places = await run_in_thread(partial(_with_added_copies, session, vault, places, version))
    # The lineage says which joined versions have the rows, so only copies that were added again can remain.
    for note in _remaining_rows(session, vault, places, versions, suspects=places.copies):
        session.say(note)
    records, short_name = vault.records_of(data)
    for damage in records.look(short_name)[1]:
        session.say(f"Version {damage.number} is damaged. To delete it, run: " + remove_command(session, damage))
    if not versions:
        raise InvalidArgument(
            Message.of(
                "the vault has no rows of {data} whose grant has ended, or that its owner has retired; see: "
                "{lepton data list}",
                data=data,
            )
        )

    notes = [
        Message.of("This deletes version {number} of {name}.", number=version.number, name=name_of(session, version))
        for version in versions
    ]
    words = Message.of("Delete {versions}? This cannot be undone.", versions=counted(len(versions), "version"))
    session.say(_STATEMENT)
    session.confirm(Question(words=words, notes=tuple(notes)))
    *others, last = [await delete(session, vault, version) for version in versions]
    return replace(last, derived=tuple(others))


def _ended_versions(session: Session, data: str) -> list[Version]:
    folder = Folder(session.folder)
    org = session.settings.org_id
    with stored_ledger(folder) as state:
        if not has_blocks(state):
            raise InvalidArgument(Message.of("this member's ledger has not caught up: start its daemon, and try again"))
        pending = PendingState(org, Digest(bytes(32)), state, WithdrawalFiles(folder))
        return [each.version for each in leftovers(folder, org, pending, now_ms(pending)) if each.source == data]


async def delete(session: Session, vault: Vault, version: Version) -> Removed:
    """End a version's uses, delete it with its key, and record that."""
    uses = _uses(session, version)
    replicas = tuple(replica for replica in read_replicas(session, version) if replica["state"] != "dropped")
    for withdrawal in filter(None, (use.withdrawal for use in uses)):
        await session.store_withdrawal(withdrawal)
    strays = await run_in_thread(lambda: vault.remove(version))
    await session.record("data-removed", **trail_fields(version))
    await publish_availability(session, version.data)
    ended = tuple(use.name for use in uses)
    return Removed(version.number, strays, replicas, ended=ended, name=name_of(session, version))


def name_of(session: Session, version: Version | Damage) -> str:
    """As people type it: with its owner only if it was fetched."""
    return version.data.removeprefix(f"{session.settings.org}/")


def remove_command(session: Session, version: Version | Damage) -> str:
    """The command that deletes exactly this version."""
    return Message.of(
        "{lepton data remove} {name} --version {number}",
        name=shlex.quote(name_of(session, version)),
        number=version.number,
    )


async def _remove_descendants(
    session: Session, vault: Vault, places: Whereabouts, versions: Sequence[Version]
) -> Removed:
    """Those of a data set that is already removed. The first takes its place in the result."""
    for note in _remaining_rows(session, vault, places, versions):
        session.say(note)
    first, *others = versions
    session.confirm(_question(session, first.name, first, others))
    also = [await delete(session, vault, version) for version in others]
    return replace(await delete(session, vault, first), derived=tuple(also))


async def _remove_damaged(session: Session, vault: Vault, damage: Damage, *, with_derived: bool) -> Removed:
    session.say(damage.reason)
    places = await run_in_thread(lambda: locate(session, [damage.data]))
    if not with_derived:
        _require_choice(session, damage, [each for each in vault.look()[0] if each.data in places.descendants])
    for note in _remaining_rows(session, vault, places, ()):
        session.say(note)
    if with_derived:
        raise InvalidArgument(
            Message.of(
                "this version's metadata is corrupt, so the versions that were made from it are unknown; repeat this "
                "without {--with-derived}, and remove those one by one"
            )
        )
    session.confirm(
        Question(
            words="This version's metadata is corrupt. Delete its data? "
            "Restoring the metadata from a backup will then no longer recover the version."
        )
    )
    strays = await run_in_thread(lambda: vault.remove_damaged(damage))
    await session.record("data-removed", data=damage.data, version=damage.number)
    await publish_availability(session, damage.data)
    return Removed(damage.number, strays, (), is_damaged=True, name=name_of(session, damage))


def _require_choice(session: Session, source: Version | Damage, derived: Sequence[Version]) -> None:
    """Raise `FindingError` unless the caller has chosen to keep the derived versions."""
    if not derived:
        return
    finding = Message.finding(
        "removal-keeps-derived",
        "rows of version {number} of {name} would stay in {derived}. To delete those too, add {--with-derived}",
        number=source.number,
        name=name_of(session, source),
        derived=Message(", ").join(
            Message.of("version {number} of {name}", number=version.number, name=version.name) for version in derived
        ),
    )
    require_accepted([finding])


def _with_added_copies(session: Session, vault: Vault, places: Whereabouts, fetched: Version) -> Whereabouts:
    """A fetched version has no keyed hash of its content, so only a command with the key can recognize its copies."""
    own = [each for each in vault.look()[0] if each.received is None and each.plain_bytes == fetched.plain_bytes]
    if not own:
        return places
    copies = {version.data for _, version in versions_among(vault, own, identities_of(vault, [fetched]))}
    further = set(locate(session, copies).data_sets).difference(places.data_sets)
    return replace(places, copies=(*places.copies, *sorted(further)))


def _made_from(folder: Folder, vault: Vault, source: Version, names: Sequence[str]) -> list[Version]:
    """The derived versions that go with this one. With a data set's last version, all of them do."""
    lineage = lineage_of(folder)
    if not names:
        return []
    stored = vault.look()[0]
    derived = [version for version in stored if version.data in names]
    if all(version == source for version in stored if version.data == source.data):
        return derived
    retired = {version.root for version, _ in retired_versions(folder, vault)}
    if source.root in retired:
        # The others lack the excluded persons, like the version that has replaced this one.
        derived = [version for version in derived if version.root in retired]
    made = []
    for version in derived:
        ancestors = lineage.ancestors_at(version.data, version.root)
        if any(lineage.original(each.root) == lineage.original(source.root) for each in ancestors):
            made.append(version)
    return made


def _question(session: Session, name: str, selected: Version, derived: Sequence[Version]) -> Question:
    warning = Message.of("This cannot be undone.")
    if not derived and any(replica["state"] != "dropped" for replica in read_replicas(session, selected)):
        warning = Message.of("It can then be restored only from other members' replicas.")
    also = Message.of(" and {versions}", versions=counted(len(derived), "derived version")) if derived else ""
    notes = [
        Message.of("This also deletes version {number} of {name}.", number=version.number, name=version.name)
        for version in derived
    ]
    notes += [use.effect for version in (selected, *derived) for use in _uses(session, version)]
    if selected.received is not None:
        notes.append(_STATEMENT)
    return Question(
        words=Message.of(
            "Delete version {number} of {name}{also}? {warning}",
            number=selected.number,
            name=name,
            also=also,
            warning=warning,
        ),
        notes=tuple(notes),
    )


def _remaining_rows(
    session: Session,
    vault: Vault,
    places: Whereabouts,
    deleted: Sequence[Version],
    suspects: Sequence[str] | None = None,
) -> Iterator[str]:
    """`suspects` are the data sets whose remaining versions may have the rows; by default, all related ones."""
    (data,) = places.named
    with shown_to(session) as shown:
        yield from held_keys(shown, places.data_sets)
        for other in places.others if suspects is None else suspects:
            versions, damages = vault.records.look(other.partition("/")[2])
            kept: list[Version | Damage] = [*(version for version in versions if version not in deleted), *damages]
            for version in kept:
                yield Message.finding(
                    "derived-version-remains",
                    "version {number} of {name} shares rows with {data}, and stays in your vault. If those rows must "
                    "go too, run: {command}",
                    number=version.number,
                    name=name_of(session, version),
                    data=data,
                    command=remove_command(session, version),
                )
        yield from derived_access(shown, places, time.time_ns() // 1_000_000)
    yield from sent_files(places)
    yield from exported_files(Folder(session.folder), deleted)


def _uses(session: Session, version: Version) -> list[Use]:
    folder = Folder(session.folder)
    if not folder.ledger.exists():
        return []
    with stored_ledger(folder) as state:
        return list(uses_of(state, session.settings.org_id, folder, version.data, version.root))


def _remaining_uses(session: Session, version: Version, stored: Sequence[Version]) -> list[str]:
    folder = Folder(session.folder)
    org = session.settings.org_id
    if not folder.ledger.exists():
        return []
    with stored_ledger(folder) as state:
        pending = PendingState(org, Digest(bytes(32)), state, WithdrawalFiles(folder))
        return list(remaining_uses(pending, org, folder, version, stored))
