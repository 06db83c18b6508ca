"""The methods by which an owner says that it has removed a data set, or has restored it."""

from node.ledger.contracts import sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.types import Availability
from node.ledger.contracts.contract import Context, Rejected


def close(context: Context, call: Availability) -> None:
    """Reject requests for a data set until it gets a new version."""
    _require_latest(context, call)
    context.store(store.removed_key(call.data), call)


def reopen(context: Context, call: Availability) -> None:
    """Accept requests again."""
    _require_latest(context, call)
    context.delete(store.removed_key(call.data))


def _require_latest(context: Context, call: Availability) -> None:
    sharing.require_own(context.other(sharing.NAME), call.data, context.org)
    newest = sharing.data_set(context.other(sharing.NAME), call.data)
    if newest is None or newest.number != call.version:
        raise Rejected("not-latest", "This is not the latest version of the data set.")
