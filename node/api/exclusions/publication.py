"""Puts the replacement of an earlier version on the ledger, because a grant names that version.

The ledger takes its last entry for the latest version. So a copy of the latest version is registered after it.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from node.api.errors import InvalidArgument
from node.api.oversight.stopping import shown_to
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.lineage import record_replacement
from node.app.consent.entries.comparisons import comparison_finding, held_predecessor
from node.app.consent.exclusions.filtering import stored_content, stored_table
from node.app.folder.settings import Folder
from node.app.folder.vaults import registration
from node.base.messages import Message
from node.base.types import OrgId
from node.edge.vault import Vault, Version
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class _Successor:
    """The usable replacement of a retired version."""

    version: Version
    number: int | None
    """On the ledger; None unless it is registered."""
    schema: str | None
    findings: tuple[str, ...]


async def usable_numbers(
    session: Session, data: str, numbers: Sequence[int], recipient: OrgId, *, is_limited: bool = False
) -> list[int]:
    """The ledger's numbers, with its replacement in place of each retired version. That may ask, and publish.

    `is_limited` is for a grant in force that names its versions, and so could not cover a new number.
    """
    successors = await run_in_thread(lambda: _successors(session, data, numbers, recipient))
    unpublished = {number: each for number, each in successors.items() if each.number is None}
    if unpublished and is_limited:
        raise InvalidArgument(
            Message.of("the grant names its versions, so {org} must request the replacement", org=recipient)
        )
    if unpublished:
        rows = (("data", data), ("replacements of versions", ", ".join(map(str, unpublished))))
        notes = tuple(finding for each in unpublished.values() for finding in each.findings)
        session.confirm(Question(rows, notes=notes, parties=(recipient,)))
        vault = await session.vault()
        for each in unpublished.values():
            await _register(session, vault, each.version, each.schema)
        successors = await run_in_thread(lambda: _successors(session, data, numbers, recipient))
    if successors:
        await _restore_latest(session, data)
    for number, each in successors.items():
        session.say(
            Message.note(
                "replacement-granted",
                "Version {number} is retired, so version {replacement} stands for it. The ledger doesn't show that, so "
                "tell {org} to run: {lepton data fetch elsewhere} {data} --version {replacement}",
                number=number,
                replacement=each.number,
                org=recipient,
                data=data,
            )
        )
    current = {number: each.number for number, each in successors.items() if each.number is not None}
    return [current.get(number, number) for number in numbers]


def _successors(session: Session, data: str, numbers: Sequence[int], recipient: OrgId) -> dict[int, _Successor]:
    successors = {}
    with shown_to(session) as shown:
        lineage = shown.journal.lineage
        registered = {version.root: number for number, version in shown.registered(data).items()}
        usable = [version for version in shown.stored(data) if lineage.retired_by(version.root) is None]
        for entry in sharing.versions(view(shown.state, sharing.NAME), data):
            if entry.number not in numbers or lineage.retired_by(entry.commitment) is None:
                continue
            original = lineage.original(entry.commitment)
            if (version := next((each for each in usable if lineage.original(each.root) == original), None)) is None:
                continue
            held = held_predecessor(shown, data, recipient, version.root)
            findings = () if held is None else (comparison_finding(recipient, held),)
            successors[entry.number] = _Successor(version, registered.get(version.root), _schema(entry), findings)
    return successors


async def _restore_latest(session: Session, data: str) -> None:
    """Make the ledger's last entry the vault's latest version again. It also completes an interrupted command."""

    def read() -> tuple[Version | None, list[sharing.DataSet]]:
        with shown_to(session) as shown:
            return shown.latest(data), list(sharing.versions(view(shown.state, sharing.NAME), data))

    latest, entries = await run_in_thread(read)
    if latest is None or latest.copy_of is not None or entries[-1].commitment == latest.root:
        return
    vault = await session.vault()
    schemas = [_schema(entry) for entry in entries if entry.commitment == latest.root]
    if schemas:
        source = latest
        latest = await run_in_thread(lambda: _add_copy(vault, Folder(session.folder), source))
    await _register(session, vault, latest, schemas[-1] if schemas else None)


def _add_copy(vault: Vault, folder: Folder, version: Version) -> Version:
    """It counts as a replacement, so that it shows nobody more than the version itself would."""
    with vault.exclusions.locked(version.name), vault.open(version) as file:
        copy = vault.add(
            stored_content(stored_table(vault, version), file),
            version.name,
            label=version.label,
            purpose=version.purpose,
            now_ms=time.time_ns() // 1_000_000,
            place=version.place,
            origin=vault.origin(version),
            is_repeat=True,
        )
        record_replacement(folder, copy, version)
    return copy


async def _register(session: Session, vault: Vault, version: Version, schema: str | None) -> None:
    outcome = await session.submit("sharing", "register", registration(version, schema))
    vault.published(version, outcome.transaction)


def _schema(entry: sharing.DataSet) -> str | None:
    return None if entry.description is None else entry.description.schema
