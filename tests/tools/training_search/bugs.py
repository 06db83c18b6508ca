"""Deliberately broken rules. The search must find a violation for each."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from node.engine.training.secure.serving import ShareServer
from node.learning.spec.server_optimizers import OptimizerState
from node.ledger.contracts.training import jobs, quorums, rounds, verified_reduction
from node.ledger.contracts.training.open_round import OpenRound


def _trust_one_signer(open_: OpenRound, call: Any) -> None:
    open_.protection = replace(open_.protection, aggregation=replace(open_.aggregation, max_byzantine=0))
    verified_reduction.sign(open_, call)


BUGS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    "shares are revealed before the contributors are final": lambda: patch.object(
        ShareServer, "_why_no_reveal", lambda self, peer, request: None
    ),
    "one signature verifies a sum": lambda: patch.object(rounds, "sign", _trust_one_signer),
    "a quorum closes an exact round": lambda: patch.object(
        rounds, "round_quorum", lambda record, terms, protocol, exact: quorums.round_quorum(record, terms, protocol)
    ),
    "the server optimizer forgets its state": lambda: patch.object(OptimizerState, "load", lambda self, file: None),
    "present does not readmit": lambda: patch.object(jobs, "readmit", lambda open_, member: None),
}
