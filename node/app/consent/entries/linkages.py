"""The permit of a linkage. Its terms are the encoded `Terms`, and its quota counts the other member's ids."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from node.app.folder.selections import SelectedDataSet
from node.base import read_hints
from node.base.codec import DecodeError, decode, encode
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Kind, Name, Permit, Stop
from node.core.permits.journal import FINISHED, quota_account
from node.ledger.contracts import linkages
from node.ledger.contracts.contract import view
from node.ledger.contracts.linkages import Linkage, Terms
from node.ledger.state import Readable

RESTORED: Final = "this member was restored from a backup, which may lack some of the ids that were tested"
"""The reason of the only stop that doesn't end the linkage for the other member too."""


@dataclass(frozen=True, slots=True)
class IdSource:
    """Where a member's ids come from. A result's row numbers hold only for exactly this."""

    data: str
    """`owner/name`."""
    number: int
    root: Digest
    columns: tuple[str, ...]
    read_as: tuple[str, ...]

    @property
    def selection(self) -> SelectedDataSet:
        """The version in the vault."""
        return SelectedDataSet(self.data, self.number, self.root)


@dataclass(frozen=True, slots=True)
class Choices:
    """The options of a linkage's permit."""

    source: IdSource
    ids: int
    """The number of distinct ids that the source had at the approval."""
    name: str = ""
    """That of the new data set; empty if this member gets none."""
    columns: tuple[str, ...] = ()
    """The columns that a match keeps."""


def name_of(id_: Digest) -> Name:
    """The name of a linkage's permit."""
    return Name.of(Kind.LINKAGE, id_)


def permit_of(journal: Journal, org: OrgId, id_: Digest, terms: Terms, choices: Choices, ids_max: int) -> Permit:
    """The permit that the approval of these terms gives. It continues the count of an earlier approval."""
    recipients = journal.recipients([terms.peer_of(org)])
    data = (choices.source.data,)
    permit = Permit(name_of(id_), title_of(terms), encode(terms), data, recipients, encode(choices), quota=ids_max)
    earlier = journal.last(permit.name)
    return permit if earlier is None else replace(permit, quota_of=earlier.quota_of)


def title_of(terms: Terms) -> str:
    """Such as `match of bank with insurer`."""
    return f"{terms.purpose.name.lower()} of {terms.proposer} with {terms.partner}"


def choices_of(permit: Permit) -> Choices:
    """What the member chose when it approved."""
    return decode(Choices, permit.options)


def choice_rows(choices: Choices) -> list[tuple[str, str]]:
    """As labels and texts."""
    source = choices.source
    rows = [
        ("version", str(source.number)),
        ("id columns", ", ".join(source.columns)),
        ("new data set", choices.name),
        ("columns", ", ".join(choices.columns)),
        ("options", read_hints.as_options(source.read_as)),
    ]
    return [(label, text) for label, text in rows if text]


def ids_tested(journal: Journal, permit: Permit) -> int:
    """How many ids the other member has been able to test, under this approval and all earlier ones."""
    return journal.total(quota_account(permit))


def unfinished(journal: Journal) -> list[Permit]:
    """The permits of the linkages that are neither done nor stopped."""
    return [permit for permit in journal.permits(Kind.LINKAGE) if permit.expires_ms != FINISHED]


def restore_stops(journal: Journal) -> Iterator[Stop]:
    """The ledger doesn't know what a quota has been charged, so after a restore a person must set it again."""
    for permit in (*unfinished(journal), *journal.permits(Kind.REPEAT)):
        yield Stop(permit.name, RESTORED)


def shown_linkage(state: Readable, id_: Digest) -> Linkage | None:
    """The ledger's record; None if it is missing or malformed."""
    with suppress(DecodeError):
        return linkages.linkage(view(state, linkages.NAME), id_)
    return None
