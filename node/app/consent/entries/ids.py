"""Resolves id prefixes to ledger entries."""

import re
from itertools import islice

from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.registry import CONTRACTS

MATCHES_MAX = 10
"""Enough to tell the user that several ids match."""
_ID = re.compile("[0-9a-f]{64}")
_KEYS = {kind: f"{contract.name}/{keys}" for contract in CONTRACTS.values() for kind, keys in contract.ids.items()}


def read_ids(state: StateReader, kind: str, begin: str) -> list[str]:
    """The first `MATCHES_MAX` ids that begin with `begin`. `kind` is one of a contract's `ids`."""
    if kind not in _KEYS:
        raise OperatorRefusal(f"there is no kind of id {kind!r}; choose one of: {', '.join(_KEYS)}")
    if kind == "job":
        jobs = training.job_ids_beginning(view(state, training.CONTRACT), begin.lower())
        ids = (id_.hex() for id_ in jobs)
    else:
        entries = state.scan((_KEYS[kind] + begin.lower()).encode())
        ids = (key.decode(errors="replace").removeprefix(_KEYS[kind]) for key, _ in entries)
    # Only a forged state has other keys, and they could make one id stand for another.
    return list(islice(filter(_ID.fullmatch, ids), MATCHES_MAX))


def resolve_id(state: StateReader, kind: str, begin: str, list_command: str) -> Digest:
    """Resolve a unique id prefix, or raise `OperatorRefusal`. `list_command` is suggested in the error."""
    return only_id(read_ids(state, kind, begin), kind, begin, list_command)


def only_id(ids: list[str], kind: str, begin: str, list_command: str) -> Digest:
    """Like `resolve_id`, given the ids that match."""
    if len(ids) != 1:
        problem = f"no {kind} id begins" if not ids else f"at least {len(ids)} {kind} ids begin"
        raise OperatorRefusal(
            Message.of(
                "{problem} with {begin!r}; to list them: {list_command}",
                problem=problem,
                begin=begin,
                list_command=list_command,
            )
        )
    return Digest(bytes.fromhex(ids[0]))
