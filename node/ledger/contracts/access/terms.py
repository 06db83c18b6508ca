"""The terms of a grant. The owner keeps them in its permit, and from protocol version 6 the ledger has them too."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Self

from node.base.codec import versioned
from node.base.types import Digest, OrgId
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.agreements import Operation

TERMS_SINCE = 6
VERSIONS_MAX = 256
BENEFICIARIES_MAX = 128
ROW_OPERATIONS = (Operation.DOWNLOAD, Operation.TRAIN)
"""The operations that run on the recipient's machine. For all others the data set and its key stay with the owner."""
_WIDEST_FIRST = (*ROW_OPERATIONS, Operation.COMPUTE, Operation.STATISTICS, Operation.EVALUATE)


@versioned("columns", original=None)
@dataclass(frozen=True, slots=True)
class GrantTerms:
    """What a grant allows. None means no limit."""

    operations: tuple[Operation, ...]
    """In the order of `widest_first`."""
    versions: tuple[int, ...] | None = None
    """The ledger's numbers, ascending."""
    ends_ms: int | None = None
    beneficiaries: tuple[OrgId, ...] | None = None
    """The members whose jobs, studies and tasks the rows may serve, sorted. They include owner and recipient."""
    agreement: Digest | None = None
    """The agreement with which it ends. That need not be the one which the request names."""
    ruled: tuple[int, ...] | None = None
    """For a rule's grant, the versions that the rule has allowed. Only the owner's permit has the later ones."""
    columns: tuple[str, ...] | None = None
    """For a grant without a request: it covers only the versions that have no other columns."""

    @property
    def releases_rows(self) -> bool:
        """Whether the recipient may fetch the data set and its key."""
        return any(operation in ROW_OPERATIONS for operation in self.operations)

    def covers(self, version: int) -> bool:
        """Whether the version is within the limits. It may still need the rule's decision."""
        return self.versions is None or version in self.versions

    def needs_ruling(self, version: int) -> bool:
        """Whether the owner's rule has yet to allow the version."""
        return self.ruled is not None and version not in self.ruled

    def unlisted(self, columns: Iterable[str]) -> list[str]:
        """Those of a version's columns that keep the grant from covering it."""
        if self.columns is None:
            return []
        listed = set(self.columns)
        return [column for column in columns if column not in listed]

    def outsiders(self, orgs: Iterable[OrgId]) -> tuple[OrgId, ...]:
        """Those of these members that may not benefit, sorted."""
        if self.beneficiaries is None:
            return ()
        return tuple(sorted(set(orgs).difference(self.beneficiaries)))

    def within(self, agreement: agreements.Terms, data: str) -> Self:
        """What both these terms and the agreement allow for a data set."""
        ends_ms = agreement.expires_ms
        if self.ends_ms is not None:
            ends_ms = min(ends_ms, self.ends_ms)
        return replace(
            self,
            operations=tuple(operation for operation in self.operations if operation in agreement.operations),
            versions=_common(self.versions, agreement.versions_of(data) or None),
            ends_ms=ends_ms,
            beneficiaries=_common(self.beneficiaries, agreement.beneficiaries),
        )


def unlisted_columns(terms: GrantTerms, version: sharing.DataSet) -> list[str]:
    """`GrantTerms.unlisted` for the columns that the ledger shows. The owner checks those in its vault."""
    if terms.columns is None:
        return []
    return terms.unlisted(column.name for column in version.columns)


def widest_first(operations: Iterable[Operation]) -> tuple[Operation, ...]:
    """Each operation once, ordered by how much it reveals."""
    return tuple(sorted(set(operations), key=_WIDEST_FIRST.index))


def grantable(asked: tuple[Operation, ...], agreement: agreements.Terms | None) -> tuple[Operation, ...]:
    """The operations that a grant of a request may have: a download can include training."""
    allows_training = agreement is None or Operation.TRAIN in agreement.operations
    if Operation.DOWNLOAD in asked and allows_training:
        return widest_first((*asked, Operation.TRAIN))
    return asked


def operation_names(operations: Iterable[Operation]) -> list[str]:
    """As people type them."""
    return [operation.name.lower() for operation in operations]


def _common[Item](first: tuple[Item, ...] | None, second: tuple[Item, ...] | None) -> tuple[Item, ...] | None:
    if first is None:
        return second
    if second is None:
        return first
    allowed = set(second)
    return tuple(item for item in first if item in allowed)
