"""Finds entries of the ledger by the first digits of their ids."""

from itertools import islice

from node.base.ports import StateReader
from node.base.types import Digest
from node.ledger.contracts.registry import CONTRACTS
from node.operator import OperatorRefusal

FOUND_MAX = 10
"""Enough to tell the user that several ids match."""
_KEYS = {kind: f"{one.name}/{keys}" for one in CONTRACTS.values() for kind, keys in one.ids.items()}


def read_ids(state: StateReader, kind: str, begin: str) -> list[str]:
    """The first `FOUND_MAX` ids that begin with `begin`. `kind` is one of a contract's `ids`."""
    if kind not in _KEYS:
        raise OperatorRefusal(f"there is no kind of id {kind!r}; choose one of: {', '.join(_KEYS)}")
    found = islice(state.scan((_KEYS[kind] + begin.lower()).encode()), FOUND_MAX)
    return [key.decode().rpartition("/")[2] for key, _ in found]


def only_one(state: StateReader, kind: str, begin: str, look: str) -> Digest:
    """The only id that begins with `begin`; `look` is the command that lists ids. Raises `OperatorRefusal`."""
    ids = read_ids(state, kind, begin)
    if len(ids) != 1:
        which = f"no {kind} id begins" if not ids else f"at least {len(ids)} {kind} ids begin"
        raise OperatorRefusal(f"{which} with {begin!r}; to list them: {look}")
    return Digest(bytes.fromhex(ids[0]))
