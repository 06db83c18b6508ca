"""Finds the version that an approval would use, and whose rows it has."""

from node.api.oversight.stopping import shown_to
from node.api.reviews.summary import ChosenData
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.entries.purposes import purpose_findings
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.base.types import data_owner
from node.edge.rpc import topics
from node.edge.vault import Version


async def chosen_version(session: Session, data: str, number: int | None) -> ChosenData:
    """Describe a version of the data set `owner/name`. Without a number, `data` is a file."""
    if number is None:
        return ChosenData(data)
    lineage = await run_in_thread(lambda: lineage_of(Folder(session.folder)))
    names = {data}
    for version in await _stored_versions(session, data):
        if version.number == number:
            names.update(source.data for source in lineage.upstream(data, version.copy_of or version.root))
    fetched = sorted(name for name in names if data_owner(name) != session.settings.org)
    return ChosenData(data, number, fetched=tuple(fetched))


def other_purposes(session: Session, data: ChosenData, purpose: str) -> list[str]:
    """The findings that the daemon will have about a version's purpose. Blocks."""
    with shown_to(session) as shown:
        chosen = [version for version in shown.stored(data.name) if version.number == data.version]
        return purpose_findings(shown, chosen, purpose)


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


async def _stored_versions(session: Session, data: str) -> list[Version]:
    return await run_in_thread(lambda: stored_records(Folder(session.folder), session.settings.org_id, data))
