"""Caches jobs and rounds for access checks, which run before every chunk and every retry of a held request."""

from collections.abc import Callable
from functools import lru_cache
from typing import Final, TypeVarTuple

from node.base.ports import StateReader
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.training import CONTRACT

Ts = TypeVarTuple("Ts")

RECORDS_MAX: Final = 8


def cached_query[*Ts, T](state: StateReader, query: Callable[[View, *Ts], T]) -> Callable[[*Ts], T]:
    """Bind a query of the training contract to the state, and cache its results until the state changes."""

    @lru_cache(maxsize=RECORDS_MAX)
    def read(revision: object, *arguments: *Ts) -> T:
        return query(view(state, CONTRACT), *arguments)

    return lambda *arguments: read(state.revision, *arguments)
