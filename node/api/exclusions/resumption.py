"""Ends the pause of a data set, or of the versions in which an opt-out may have missed persons."""

from collections.abc import Mapping
from functools import partial

from node.api.errors import InvalidArgument
from node.api.exclusions.steps import check_for_losses, register_replacement, registered_versions
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.replaced import paused_versions
from node.app.consent.exclusions.replacement import Finding, add_replacement, examine
from node.app.folder.restores import is_restored, restore_id
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.app.text.words import word
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Vault


async def resume(session: Session, name: str, number: int | None) -> None:
    """See `Data.resume`."""
    vault = await session.vault()
    folder = Folder(session.folder)
    name = name.removeprefix(f"{session.settings.org}/")
    data = f"{session.settings.org}/{name}"
    await run_in_thread(lambda: check_for_losses(vault, folder, name, registered_versions(folder, data)))
    missing = vault.pauses.missing(name)
    was_restored = await run_in_thread(lambda: is_restored(folder))
    overlaps = vault.pauses.overlaps(name)
    is_decided = bool(overlaps) and was_restored and vault.pauses.is_settled(name, restore_id(folder))
    if was_restored and vault.records.numbers(name) and not is_decided:
        # This ends the pause only for commands. The daemon waits for a new block in any case.
        missing[restore_id(folder)] = Message.of("any change since the backup")
    if (missing or overlaps) and number is not None:
        cause = word("after a restore" if missing else "by an opt-out from another data set")
        raise InvalidArgument(
            Message.of(
                "all of {name} is paused {cause}. First run: {lepton data resume} {name}", name=name, cause=cause
            )
        )
    if missing:
        await _resume_data_set(session, vault, name, missing)
    elif overlaps:
        await _resume_overlapping(session, vault, name, overlaps)
    elif await run_in_thread(partial(paused_versions, folder, vault.records, name)):
        with vault.exclusions.locked(name):
            await _resume_versions(session, vault, name, number)
    else:
        raise InvalidArgument(
            Message.of("{name} is not a paused data set of this member; to see those, run: {lepton status}", name=name)
        )


async def _resume_data_set(session: Session, vault: Vault, name: str, missing: Mapping[Digest, str]) -> None:
    descriptions = sorted(missing.values())
    words = Message.of(
        "Confirm that no exclusion from {name} is missing? If one is, persons who opted out are used again.", name=name
    )
    session.confirm(
        Question(
            words=words, notes=tuple(Message.of("The vault lacks {missing}.", missing=text) for text in descriptions)
        )
    )
    await session.require_record("data-resumed", data=vault.full_name(name), missing=descriptions)
    for change in missing:
        vault.pauses.settle(name, change)
    if why := vault.pauses.why_paused(name):
        session.say(why)


async def _resume_overlapping(session: Session, vault: Vault, name: str, overlaps: Mapping[Digest, str]) -> None:
    sources = sorted(set(overlaps.values()))
    words = Message.of(
        "Confirm that {name} has none of the persons who were excluded from {sources}? If it has, "
        "their data is used again.",
        name=name,
        sources=Message(word(" and ")).join(sources),
    )
    session.confirm(Question(words=words))
    await session.require_record("data-resumed", data=vault.full_name(name), excluded_from=sources)
    for change in overlaps:
        vault.pauses.settle(name, change)


async def _resume_versions(session: Session, vault: Vault, name: str, number: int | None) -> None:
    folder = Folder(session.folder)
    paused = await run_in_thread(partial(paused_versions, folder, vault.records, name))
    chosen = [version for version in paused if number in (None, version.number)]
    if not chosen:
        numbers = ", ".join(str(version.number) for version in paused)
        raise InvalidArgument(
            Message.of(
                "version {number} of {name} is not paused (paused: {paused})", number=number, name=name, paused=numbers
            )
        )
    findings, refusals = [], []
    for version in chosen:
        finding = await run_in_thread(partial(examine, vault, folder, version))
        if finding.obstacle or finding.has_only_excluded:
            refusals.append(finding.advice)
        else:
            findings.append(finding)
    if not findings:
        raise InvalidArgument(Message("\n").join(refusals))
    for refusal in refusals:
        session.say(refusal)

    words = Message.of(
        "Resume {versions} of {name}? If an excluded person is in the remaining rows, their data is used again.",
        versions=counted(len(findings), "version"),
        name=name,
    )
    session.confirm(Question(words=words, notes=tuple(map(_effect, findings))))
    resumed = [finding.version.number for finding in findings]
    await session.require_record("data-resumed", data=vault.full_name(name), versions=resumed)
    for finding in findings:
        added = await run_in_thread(partial(add_replacement, vault, folder, finding))
        session.say(
            Message.of(
                "version {new} of {name} replaces version {old}",
                new=added.number,
                name=name,
                old=finding.version.number,
            )
        )
        await register_replacement(session, vault, added)


def _effect(finding: Finding) -> str:
    rows = 0 if finding.matches is None else int(finding.matches.is_listed.sum())
    effect = Message.of(
        "This replaces version {number}, and removes {rows}.", number=finding.version.number, rows=counted(rows, "row")
    )
    if not finding.doubt:
        return effect
    return Message.of("{effect} It was paused because {reason}.", effect=effect, reason=finding.doubt)
