"""Applies the rule on approvers to a decision that a command takes without the daemon."""

from collections.abc import Sequence

from node.app.consent.lifecycle.sign_off import AwaitsSecond, SignOff
from node.app.folder.first_approvals import Decision
from node.edge.rpc import OperatorRefusal, Outcome
from node.edge.rpc.errors import refusal_error


def sign(sign_off: SignOff, decision: Decision, notes: Sequence[str] = ()) -> Outcome | None:
    """Give the caller's approval. Returns its outcome if it waits for a second person, or None if it may take effect.

    Blocking. Raises `DaemonRefused`.
    """
    try:
        sign_off.require(decision, notes)
    except AwaitsSecond as first:
        return first.outcome
    except OperatorRefusal as refusal:
        raise refusal_error(str(refusal)) from refusal
    return None
