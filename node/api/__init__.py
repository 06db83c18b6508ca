"""The Python client for Lepton.

In scripts and notebooks, use `lepton.connect`, which returns a blocking client with the methods of `Member`. In asyncio
code, use `lepton.Member` or `lepton.RemoteMember`. Import every name on this page from `lepton`, such as
`from lepton import Member, NotAccepted, results, shapes`. The small client lacks `results`.

`Member` has one attribute for each command group, such as `Member("north").jobs`. It is built on `OperatorClient`, the
low-level connection to the daemon.

Terms used throughout:

- *member*: an organisation in the network. Its folder holds its keys, settings and data.
- *card*: a member's signed public keys and addresses.
- *vault*: a member's encrypted store of data sets.
- *grant*: a request for data that the owner has approved. An *authorization* gives access without a request. An
  argument named `basis` takes the id of either.
- *terms*: what a job's participants approve. They include the *recipe*: the columns, model and training settings.
- *motion*: a proposed change to the network, on which the members vote.
"""

from node.api.errors import EXCEPTION_MODULES, InvalidArgument, NotAccepted, QueryBlocked, QueryFailed, exception_class
from node.api.member import Member
from node.api.session import Question, Review
from node.base.errors import ExplainedError
from node.base.ownership import whose
from node.edge.databases import DatabaseError
from node.edge.rpc import (
    LISTED_MAX,
    BlockOutcome,
    DaemonRefused,
    DaemonUnreachable,
    OperatorClient,
    OperatorError,
    OperatorRefusal,
    Outcome,
    OutcomeUnknown,
)

__all__ = [
    "LISTED_MAX",
    "BlockOutcome",
    "DaemonRefused",
    "DaemonUnreachable",
    "DatabaseError",
    "InvalidArgument",
    "Member",
    "NotAccepted",
    "OperatorClient",
    "OperatorError",
    "OperatorRefusal",
    "Outcome",
    "OutcomeUnknown",
    "QueryBlocked",
    "QueryFailed",
    "Question",
    "Review",
    "whose",
]
__all__ += sorted(EXCEPTION_MODULES.keys() - set(__all__))


def __getattr__(name: str) -> type[ExplainedError]:
    """Import the other exceptions on first use, because their modules would slow down every command."""
    if name not in EXCEPTION_MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return exception_class(name)
