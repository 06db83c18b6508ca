"""What the methods of `Data` return. `node.api.data` has the same names."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypedDict

from node.api.permit_shapes import PermitSummary
from node.app.text.units import counted
from node.base.messages import Message
from node.edge.rpc import Outcome
from node.edge.vault import (
    OrphanCleanup,
)


@dataclass(frozen=True, slots=True)
class Problem:
    """A missing or corrupt part of a data set."""

    name: str
    version: int
    chunk: int | None
    """The chunk's index, or None if the version's metadata or key is affected."""
    reason: str


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying a vault."""

    versions: int
    problems: tuple[Problem, ...]
    strays: tuple[OrphanCleanup, ...]
    """Orphaned chunks of interrupted commands, which the verification deleted."""


@dataclass(frozen=True, slots=True)
class Extracted:
    """A data set version that was extracted to files."""

    version: int
    files: tuple[Path, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """A deleted version of a data set."""

    version: int
    strays: OrphanCleanup
    """The outcome of deleting the chunks that were stored outside the member's folder."""
    copies: tuple[dict[str, Any], ...]
    """The encrypted replicas that other members still hold. `Sharing.release` deletes them."""
    is_damaged: bool = False
    """Whether the version's metadata was corrupt."""
    ended: tuple[str, ...] = ()
    """The jobs, studies and tasks that were using it at this member."""
    name: str = ""
    """The data set."""
    derived: tuple[Removed, ...] = ()
    """The versions of derived data sets that were deleted with it."""


@dataclass(frozen=True, slots=True)
class Erased:
    """The result of erasing the versions that opt-outs have retired."""

    removed: tuple[Removed, ...]
    kept: tuple[str, ...]
    """What could not be erased from the vault, each with the reason and the remedy."""
    unreachable: tuple[str, ...]
    """Where the persons may remain outside the vault: replicas, fetched copies and backups."""


@dataclass(frozen=True, slots=True)
class Refreshed:
    """The result of running a data set's query again."""

    version: int
    """The latest version in the vault."""
    rows: int
    outcome: Outcome | None
    """The registration of the new version; None if the result has not changed, so that nothing was added."""
    column_changes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Joined:
    """The result of joining two data sets."""

    version: int
    rows: int
    unmatched: dict[str, int]
    """For each source, its rows whose id is missing, or is not in the other. A left join keeps the first's."""
    outcome: Outcome | None
    """The registration of the version; None if it has fetched rows, and so stays in the vault, or is unchanged."""
    is_changed: bool = True
    """False if the latest version already had these rows, so that none was added."""


class LineageUse(TypedDict):
    """A permit to use a data set, with the keys of `Permits.list`."""

    kind: str
    id: str
    title: str
    state: str
    paused: bool | None
    recipients: list[str]
    blocked: list[str]


class RetiredVersion(TypedDict):
    """A version that an opt-out has retired."""

    version: int | None
    """Its number in the vault. Once it is erased, that on the ledger, or None if it was never registered."""
    is_stored: bool
    is_paused: bool
    """Whether nothing has replaced it, so that erasing keeps it."""
    holders: list[str]
    """The members that were given its key or a file of the data set, and so may have its rows."""
    stated_deletion: list[str]
    """The holders that have signed a statement that they deleted it. Nobody can verify that."""
    replicas: list[str]
    """The members that store an encrypted replica of it."""


class LineageUpdate(TypedDict):
    """What a data set that is out of date needs from other members. If all are empty, a plain rebuild updates it."""

    fetches: list[str]
    """The fetched data sets whose owners have a newer version."""
    linkages: list[str]
    """The data sets whose linkages this member must repeat."""
    waits_for: list[str]
    """The members that must repeat a linkage which they proposed."""


class LineageNode(TypedDict):
    """A version of a data set. A source lists only its sources, and a descendant only its descendants and uses."""

    data: str
    """`owner/name`."""
    version: int | None
    """Of a source, the version that was read. None if it was removed, and its number is unknown."""
    replaced_by: int | None
    """Of a source that an opt-out has retired, the cleaned version, whose rows a cleaned descendant has."""
    latest_version: int | None
    purpose: str
    schema: str | None
    step: str | None
    """`join` or `linkage`, if it is derived."""
    is_fetched: bool
    is_stored: bool
    """Whether the vault still has this version."""
    is_outdated: bool
    """Whether its sources have changed, or a newer version can be fetched. It is not set for sources."""
    update: LineageUpdate | None
    """None unless it `is_outdated`."""
    is_retired: bool
    """Whether an opt-out has retired this version."""
    retired: list[RetiredVersion]
    """All retired versions of the data set. It is not set for sources."""
    sources: list[LineageNode]
    descendants: list[LineageNode]
    uses: list[LineageUse]
    """The current permits for any version of the data set."""


@dataclass(frozen=True, slots=True)
class Excluded:
    """The result of excluding persons from a data set."""

    version: int
    """The latest version in the vault, which lacks the rows that match the ids."""
    rows: int
    """How many rows were removed from the latest version. If none, it stays the latest."""
    unmatched: tuple[str, ...]
    """The new ids that no version has. They are kept out of later versions too."""
    stopped: tuple[str, ...]
    """The jobs and tasks that have ended at this member, and the studies that are paused."""
    outcome: Outcome | None
    """The registration of the version, if this call registered it."""
    is_pending: bool
    """Whether the version has yet to be registered. Repeat the call for that."""
    also: dict[str, Excluded] = field(default_factory=dict)
    """The result for each other data set that is covered: by `also`, as a copy, or through a derivation."""
    elsewhere: tuple[str, ...] = ()
    """The other data sets that may have the persons. They are paused until you exclude them there, or resume."""
    replaced: dict[int, int] = field(default_factory=dict)
    """For each earlier version that had the persons, the number of its replacement."""


def exclusion_summary(name: str, result: Excluded) -> str:
    """What an exclusion has done to this data set. A person may remain under a similar id, or without one."""
    rows = counted(result.rows, "row") if result.rows else Message.of("no rows")
    if not result.replaced:
        return Message.of(
            "Removed {rows}. Version {number} of {name} is the latest.", rows=rows, number=result.version, name=name
        )
    earlier = Message(" ").join(
        Message.of("Version {new} replaces version {old}.", new=new, old=old)
        for old, new in sorted(result.replaced.items())
    )
    return Message.of(
        "Removed {rows} from the latest version of {name}, which is version {number}. {earlier}",
        rows=rows,
        name=name,
        number=result.version,
        earlier=earlier,
    )


def erasure_summary(erased: Erased) -> list[str]:
    """What an erasure has deleted from the vault, and what it has kept."""
    lines = [
        Message.of("Erased version {number} of {name}.", number=each.version, name=each.name) for each in erased.removed
    ]
    lines += [Message.of("NOT ERASED: {note}", note=note) for note in erased.kept]
    return lines or [Message.of("There is nothing to erase in the vault: no stored version was retired by an opt-out.")]


def retired_text(retired: RetiredVersion) -> str:
    """What has become of a retired version, and who may have a copy."""
    version = Message.of("An unregistered version")
    if retired["version"] is not None:
        version = Message.of("Version {number}", number=retired["version"])
    if not retired["is_stored"]:
        state = Message.of("{version} was retired by an opt-out, and is erased.", version=version)
    elif retired["is_paused"]:
        state = Message.of("{version} is paused by an opt-out, and has no replacement.", version=version)
    else:
        state = Message.of("{version} was retired by an opt-out, and is still in your vault.", version=version)
    sentences = [state]
    if holders := ", ".join(org for org in retired["holders"] if org not in retired["stated_deletion"]):
        sentences.append(Message.of("{orgs} may have a copy.", orgs=holders))
    if signers := ", ".join(retired["stated_deletion"]):
        sentences.append(Message.of("{orgs} signed a statement of deletion, which Lepton cannot verify.", orgs=signers))
    if replicas := ", ".join(retired["replicas"]):
        sentences.append(Message.of("Encrypted replicas are at: {orgs}.", orgs=replicas))
    return Message(" ").join(sentences)


def permit_state(permit: PermitSummary | LineageUse) -> str:
    """The state to show. A paused study keeps its permit, so its `state` is still `active`."""
    return "paused" if permit["paused"] else permit["state"]


def derived_summary(name: str, result: Joined) -> str:
    """What a join, a conversion or a rebuild has added."""
    version = Message.of(
        "version {number} of {name} ({rows})", number=result.version, name=name, rows=counted(result.rows, "row")
    )
    if not result.is_changed:
        return Message.of("Nothing has changed since {version}, so no version was added.", version=version)
    if result.outcome is None:
        return Message.of("Added {version} to your vault.", version=version)
    return Message.of("Added {version} to your vault and registered it on the ledger.", version=version)


def rebuild_summary(name: str, result: Joined) -> str:
    """What a rebuild has made of this data set."""
    return Message.of(
        "Rebuilt {name}, which is at version {number} ({rows}).",
        name=name,
        number=result.version,
        rows=counted(result.rows, "row"),
    )
