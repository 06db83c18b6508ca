"""Says where the rows of excluded persons remain. Functions block."""

import shlex
from collections.abc import Iterator

from node.api.datasets.removal import remove_command
from node.api.oversight.permit_notes import reach_of, remaining_access
from node.api.oversight.stop_notes import sent_files
from node.api.session import Session
from node.app.consent.datasets.lineage import lineage_of, retiring_data_set
from node.app.consent.datasets.replaced import paused_versions
from node.app.consent.datasets.whereabouts import Replica, Whereabouts
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Vault, Version


def exposure(session: Session, places: Whereabouts) -> Iterator[str]:
    """Who may have a version with the persons, and who can get the one without them."""
    for data, orgs in places.holders.items():
        yield Message.finding(
            "copies-expose-excluded",
            "{orgs} may have an earlier version of {data}. Its replacement would show who was excluded, so a member "
            "that has fetched the earlier one gets it only if you extend its grant to the earlier one's number: "
            "{lepton permit confirm} ID --version NUMBER",
            orgs=", ".join(orgs),
            data=data,
        )
    yield from remaining_access(reach_of(session.folder), places.data_sets)
    yield from sent_files(places)
    yield from untraced(places)


def untraced(places: Whereabouts) -> Iterator[str]:
    """The data sets about which an opt-out cannot decide."""
    for data in places.untraced:
        yield (
            Message.of(
                "{data} is derived from unknown sources, so it may have these persons too. To see its replicas, run: "
                "{lepton data show} {quoted}",
                data=data,
                quoted=shlex.quote(data),
            )
        )


def leftovers(session: Session, vault: Vault, places: Whereabouts) -> Iterator[str]:
    """What the operator still has to do after an exclusion."""
    folder = Folder(session.folder)
    for replica in retired_replicas(folder, places):
        yield Message.finding(
            "replicas-still-served",
            "replicas of version {number} are still served. Run: {commands}",
            number=replica.number,
            commands=release_command(replica),
        )
    for data, roots in _retired_copies(folder, vault, places).items():
        name = data.partition("/")[2]
        for version in paused_versions(folder, vault.records, name):
            if version.root in roots:
                yield Message.of(
                    "{name} has a copy that is no longer used. {advice}",
                    name=name,
                    advice=_copy_advice(session, version),
                )
    yield from fetched_sources(folder, vault, places)


def fetched_sources(folder: Folder, vault: Vault, places: Whereabouts) -> Iterator[str]:
    """The stored data sets of other members that were joined with the persons' rows."""
    lineage = lineage_of(folder)
    sources = {each.data for data in (*places.named, *places.descendants) for each in lineage.ancestors(data)}
    fetched = {version.data for version in vault.look()[0] if version.received is not None}
    for data in sorted(sources & fetched):
        yield Message.of(
            "Your fetched copy of {data} was joined with these rows, and may still have the persons. Only its owner "
            "can exclude them. To delete a version of your copy, run: {lepton data remove} {data} --version NUMBER",
            data=shlex.quote(data),
        )


def _copy_advice(session: Session, version: Version) -> str:
    """What to do with a retired version that the opt-out has not replaced. It may lack that opt-out's id column."""
    return Message.of(
        "To keep its other rows, exclude the persons from {name} too, by a column that has their ids. "
        "To delete it, run: {command}",
        name=version.name,
        command=remove_command(session, version),
    )


def retired_replicas(folder: Folder, places: Whereabouts) -> list[Replica]:
    """It includes those of versions that were removed."""
    return [replica for replica in places.replicas if retiring_data_set(folder, replica.root)]


def release_command(replica: Replica) -> str:
    """The command that has it deleted."""
    name = shlex.quote(replica.data.partition("/")[2])
    return Message.of(
        "{lepton data release} {name} --at {holder} --version {number}",
        name=name,
        holder=replica.holder,
        number=replica.number,
    )


def _retired_copies(folder: Folder, vault: Vault, places: Whereabouts) -> dict[str, set[Digest]]:
    """By copy, the versions that only the opt-outs of other data sets have retired."""
    lineage = lineage_of(folder)
    retired = [each for each in vault.records.history() if retiring_data_set(folder, each.root)]
    copies = {}
    for data in places.copies:
        own = {root for exclusion in lineage.exclusions(data) for root in exclusion.retired}
        copies[data] = {each.root for each in retired if vault.full_name(each.name) == data} - own
    return copies
