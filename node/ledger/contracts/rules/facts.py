"""The variables that conditions can use, and the facts of a request from which they are set.

=========================  =========  ===========================================================================
variable                   kind       what it is
=========================  =========  ===========================================================================
``requester``              text       the organisation that makes the request
``purpose``                text       what it wants the data for
``operation``              text       ``train``, ``evaluate``, ``statistics``, ``download`` or ``compute``
``now_ms``                 number     the block's time, milliseconds since 1970
``data.name``              text       the data set, without the owner
``data.owner``             text       its owner, who also owns the contract
``data.kind``              text       ``csv``, ``parquet``, ...; empty if the owner published no description
``data.label``             text       the owner's description
``data.purpose``           text       what the owner permits to use it for
``data.schema``            text       the schema that it follows, ``owner/name/number``; empty for none
``data.version``           number     its newest version
``agreement.present``      truth      whether the request names an agreement
``agreement.id``           text       its id in hexadecimal. This and the following only exist if the request names an
                                      agreement: a condition that uses them without one refuses the request
``agreement.title``        text
``agreement.parties``      texts
``agreement.purposes``     texts
``agreement.operations``   texts
``agreement.in_force``     truth      whether all have signed, nobody withdrew, and it has not expired
``agreement.expires_ms``   number
``counts.granted``         number     how many requests of this requester for this data set were granted so far
``counts.fetched``         number     how often this requester fetched the data set
``counts.granted_all``     number     how many requests of all requesters were granted
``counts.fetched_all``     number     how often all requesters fetched the data set
``budget.present``         truth      whether the data set has a privacy budget
``budget.percent_left``    number     how much of it remains, from 0 to 100, rounded down. Only exists with a budget
``dates.<name>``           number     a date that the contract names
=========================  =========  ===========================================================================
"""

from collections.abc import Mapping
from dataclasses import dataclass

from node.base.expressions import Boolean, Kind, Number, Text, Texts, Value
from node.base.types import Digest, OrgId
from node.ledger.contracts.agreements import PARTIES_MAX, PURPOSES_MAX

_NAME_BYTES_MAX = 64
"""Maximum length of an organisation's or a data set's name."""
TEXT_BYTES_MAX = 2_000
"""Maximum length of a purpose or a title: 500 characters of up to four bytes."""
OPERATIONS_MAX = 8

ORIGINAL_VARIABLES: Mapping[str, Kind] = {
    "requester": Text(_NAME_BYTES_MAX),
    "purpose": Text(TEXT_BYTES_MAX),
    "operation": Text(_NAME_BYTES_MAX),
    "now_ms": Number(),
    "data.name": Text(_NAME_BYTES_MAX),
    "data.owner": Text(_NAME_BYTES_MAX),
    "data.kind": Text(_NAME_BYTES_MAX),
    "data.label": Text(TEXT_BYTES_MAX),
    "data.purpose": Text(TEXT_BYTES_MAX),
    "data.schema": Text(4 * _NAME_BYTES_MAX),
    "data.version": Number(),
    "agreement.present": Boolean(),
    "agreement.id": Text(_NAME_BYTES_MAX),
    "agreement.title": Text(TEXT_BYTES_MAX),
    "agreement.parties": Texts(PARTIES_MAX, _NAME_BYTES_MAX),
    "agreement.purposes": Texts(PURPOSES_MAX, TEXT_BYTES_MAX),
    "agreement.operations": Texts(OPERATIONS_MAX, _NAME_BYTES_MAX),
    "agreement.in_force": Boolean(),
    "agreement.expires_ms": Number(),
    "counts.granted": Number(),
    "counts.fetched": Number(),
    "counts.granted_all": Number(),
    "counts.fetched_all": Number(),
}
"""The variables of the protocol versions before `BUDGET_SINCE`."""
VARIABLES: Mapping[str, Kind] = {**ORIGINAL_VARIABLES, "budget.present": Boolean(), "budget.percent_left": Number()}


@dataclass(frozen=True, slots=True)
class DataFacts:
    """The facts about the data set."""

    name: str
    """Without the owner."""
    owner: OrgId
    kind: str = ""
    label: str = ""
    purpose: str = ""
    schema: str = ""
    version: int = 1


@dataclass(frozen=True, slots=True)
class AgreementFacts:
    """The facts about the agreement that the request names."""

    id: Digest
    title: str
    parties: tuple[str, ...]
    purposes: tuple[str, ...]
    operations: tuple[str, ...]
    in_force: bool
    expires_ms: int


@dataclass(frozen=True, slots=True)
class Counts:
    """The numbers of earlier grants and fetches."""

    granted: int = 0
    fetched: int = 0
    granted_all: int = 0
    fetched_all: int = 0


@dataclass(frozen=True, slots=True)
class Facts:
    """The facts of a request."""

    requester: OrgId
    purpose: str
    operation: str
    data: DataFacts
    agreement: AgreementFacts | None
    now_ms: int
    counts: Counts
    budget_percent: int | None = None
    """The `percent_left` of the data set's privacy budget; None without one."""


def percent_left(limit: int, spent: int) -> int:
    """The unspent share of a privacy budget. ε would need floating-point functions, which differ between machines."""
    if spent >= limit:
        return 0
    return 100 * (limit - spent) // limit


def values_of(facts: Facts) -> dict[str, Value]:
    """The values of the variables. Without an agreement, `agreement.present` is the only `agreement.*` variable set."""
    data, counts, agreement = facts.data, facts.counts, facts.agreement
    values: dict[str, Value] = {
        "requester": facts.requester,
        "purpose": facts.purpose,
        "operation": facts.operation,
        "now_ms": facts.now_ms,
        "data.name": data.name,
        "data.owner": data.owner,
        "data.kind": data.kind,
        "data.label": data.label,
        "data.purpose": data.purpose,
        "data.schema": data.schema,
        "data.version": data.version,
        "agreement.present": agreement is not None,
        "counts.granted": counts.granted,
        "counts.fetched": counts.fetched,
        "counts.granted_all": counts.granted_all,
        "counts.fetched_all": counts.fetched_all,
        "budget.present": facts.budget_percent is not None,
    }
    if facts.budget_percent is not None:
        values["budget.percent_left"] = facts.budget_percent
    if agreement is not None:
        values |= {
            "agreement.id": agreement.id.hex(),
            "agreement.title": agreement.title,
            "agreement.parties": agreement.parties,
            "agreement.purposes": agreement.purposes,
            "agreement.operations": agreement.operations,
            "agreement.in_force": agreement.in_force,
            "agreement.expires_ms": agreement.expires_ms,
        }
    return values
