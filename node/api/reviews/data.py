"""Finds the version and the registered purpose of the data that an approval would use."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from node.api.datasets.versions import read_derivations
from node.api.reviews.summary import ChosenData
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.purposes import source_purposes
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.app.text.purposes import source_warnings
from node.base.types import data_owner
from node.edge.rpc import topics
from node.edge.vault import Version


async def chosen_version(session: Session, data: str, number: int | None) -> ChosenData:
    """Describe a version of the data set `owner/name`. Without a number, `data` is a file."""
    if number is None:
        return ChosenData(data)
    versions = await _stored_versions(session, data)
    chosen = [version for version in versions if version.number == number]
    latest = sorted(versions, key=lambda version: version.order)[-1:]
    # The vault's record is this member's own, whereas a quorum could forge the ledger's.
    purposes = dict.fromkeys(version.purpose for version in (*chosen, *latest))
    described = ChosenData(data, number, tuple(purposes))
    return await run_in_thread(lambda: _with_sources(session, described, chosen))


async def warn_of_source_purposes(session: Session, data: str, purposes: Iterable[str]) -> None:
    """For a grant or an agreement, which covers every version of `owner/name`."""
    versions = await _stored_versions(session, data)
    sources = (await run_in_thread(lambda: _with_sources(session, ChosenData(data), versions))).sources
    for purpose in purposes:
        for warning in source_warnings(data, sources, purpose):
            session.say(warning)


async def latest_version(session: Session, data_set: str) -> ChosenData:
    """Describe the version that a job would train on: the latest in the vault, among the registered ones if any are."""
    data, _, given = session.full_name(data_set).partition("@")
    if given.isdecimal():
        return await chosen_version(session, data, int(given))
    entries = await session.client.query(topics.SHARING, data=data)
    registered = {one["commitment"]: one["version"] for entry in entries for one in entry["history"]}
    versions = await _stored_versions(session, data)
    latest = max(
        versions, key=lambda one: (registered.get((one.copy_of or one.root).hex(), 0), one.order), default=None
    )
    return await chosen_version(session, data, None if latest is None else latest.number)


def _with_sources(session: Session, data: ChosenData, chosen: Sequence[Version]) -> ChosenData:
    derivations = read_derivations(session)
    sources = [each for version in chosen for each in source_purposes(derivations.folder, derivations.org, version)]
    names = {data.name, *(source.data for source in sources)}
    fetched = sorted(name for name in names if data_owner(name) != derivations.org)
    return replace(data, sources=tuple(sources), fetched=tuple(fetched))


async def _stored_versions(session: Session, data: str) -> list[Version]:
    return await run_in_thread(lambda: stored_records(Folder(session.folder), session.settings.org_id, data))
