"""Functions that read the ledger for the operator, one module for each topic.

Each takes the committed state and the caller's arguments, and returns what the command prints with `--json`. They run
in the event loop that also votes, so they must limit how many entries they read. Add new ones to `QUERIES`.
"""

import inspect
from collections.abc import Callable, Mapping
from typing import Any

from node.app.daemon.queries.access import read_access
from node.app.daemon.queries.agreements import read_agreements
from node.app.daemon.queries.contracts import read_contract, read_contracts
from node.app.daemon.queries.grants import read_grants
from node.app.daemon.queries.ids import read_ids
from node.app.daemon.queries.membership import read_membership
from node.app.daemon.queries.schemas import read_schema, read_schemas
from node.app.daemon.queries.sharing import read_sharing
from node.app.daemon.queries.tasks import read_basis, read_resources, read_tasks
from node.base.ports import StateReader
from node.operator import OperatorRefusal

Query = Callable[..., Any]
"""Called as `reading(state, **arguments)`; raises `OperatorRefusal` if the requested entry does not exist."""

QUERIES: Mapping[str, Query] = {
    "access": read_access,
    "agreements": read_agreements,
    "contract": read_contract,
    "contracts": read_contracts,
    "grants": read_grants,
    "ids": read_ids,
    "membership": read_membership,
    "schema": read_schema,
    "schemas": read_schemas,
    "sharing": read_sharing,
    "resources": read_resources,
    "task-basis": read_basis,
    "tasks": read_tasks,
}


def read(topic: str, state: StateReader, arguments: Mapping[str, Any]) -> Any:
    """Read a topic. Raises `OperatorRefusal` for an unknown topic or wrong arguments."""
    reading = QUERIES.get(topic)
    if reading is None:
        raise OperatorRefusal(f"this daemon does not know the topic {topic!r}; it has {', '.join(sorted(QUERIES))}")
    try:
        inspect.signature(reading).bind(state, **arguments)
    except TypeError as error:
        raise OperatorRefusal(f"wrong arguments for the topic {topic!r}: {error}") from error
    return reading(state, **arguments)
