"""Deliberately broken rules of chained sums. The search must find a violation for each."""

import inspect
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from node.core.averaging.chained.attempt import Attempt
from node.core.averaging.chained.chain import Chain
from node.core.averaging.chained.log import Log
from node.core.averaging.chained.messages import Wire
from node.core.averaging.chained.sealed import SealedAttempt
from tests.tools.chained_sums import search
from tests.tools.chained_sums.network import Network


def edited(owner: type, name: str, old: str, new: str) -> AbstractContextManager[Any]:
    """Replace `old` in a method's source."""
    source = textwrap.dedent(inspect.getsource(getattr(owner, name)))
    assert source.count(old) == 1, f"{owner.__name__}.{name} has changed"
    defined: dict[str, Any] = {}
    # Outside its class, a method must name it to find its base.
    source = source.replace("super()", f"super({owner.__name__}, self)")
    exec(source.replace(old, new), vars(sys.modules[owner.__module__]), defined)
    return patch.object(owner, name, defined[name])


def _carry_on(network: Network, org: str) -> None:
    network.crash(org)
    network.members[org].logs.clear()


@contextmanager
def _allow_early_checkpoints() -> Iterator[None]:
    """Three rules forbid them."""
    forget = "self._records[checkpoint.sums :] = self._records[-1:] if self.checkpoint == checkpoint else []; return "
    with (
        edited(Attempt, "collect", "is_allowed and ", ""),
        edited(Log, "add_checkpoint", "return ", forget),
        edited(Chain, "_contradicts", "body.checkpoint.sums < self._log.sums or ", ""),
    ):
        yield


_SEND_PARTS = "self._effects += self._attempt.send_parts(own)"
_EDITS: dict[str, tuple[type, str, str, str]] = {
    "a nonce is not fresh": (Chain, "_reset", "self._entropy.bytes(32)", "bytes(32)"),
    "masks ignore the transcript": (Attempt, "send_parts", "secrets, self.head", "secrets, self.session"),
    "a sum is repeated from another state": (
        Log,
        "_add",
        "known == record",
        "known == record or known.transcript != record.transcript",
    ),
    "a sum is repeated with other words": (Log, "_add", "known == record", "known.transcript == record.transcript"),
    "parts leave before the log is synced": (Chain, "_contribute", _SEND_PARTS, _SEND_PARTS.replace(" +=", "[:0] =")),
    "hellos don't delay the checkpoint": (Attempt, "collect", "is_allowed and ", ""),
    "a repeat passes a stored checkpoint": (Chain, "_wants_checkpoint", "self.stored is not None or ", ""),
    "a checkpoint is logged before its state is stored": (
        Chain,
        "_enter",
        "Store(self._state), *writes",
        "*writes, Store(self._state)",
    ),
    "one confirmation finishes a round": (Chain, "_proceed", "== len(self._peers)", "> 0"),
    "a finished member is silent": (Chain, "step", "self._confirm(event.peer)", "pass"),
    "a broken stream begins no attempt": (Chain, "_handle", "self._attempt.has_begun", "False"),
    "other nonces count as a fork": (Chain, "_proceed", "signed.session != attempt.session", "False"),
    "parts of another transcript are added": (Chain, "_contradicts", "self._awaiting is _Awaiting.PARTS", "False"),
    "an old attempt's work is used": (Chain, "_proceed", "self._is_working or", "self._awaiting is _Awaiting.WORK or"),
    "receipts are not verified": (
        Attempt,
        "fork",
        "differs and self._wire.proves(receipt, sender, peer, self.session, step)",
        "differs",
    ),
    "signatures are not verified": (Wire, "open", "not verify(self._keys[peer], statement, signed.signature)", "False"),
}
BUGS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    **{name: partial(edited, *edit) for name, edit in _EDITS.items()},
    "a checkpoint precedes logged sums": _allow_early_checkpoints,
    "a member carries on without its log": lambda: patch.object(search, "restore", _carry_on),
}


@contextmanager
def _without_self_masks() -> Iterator[None]:
    with patch("node.core.averaging.chained.sealed._self_mask", lambda seed, words: 0):
        yield


_SEALED_EDITS: dict[str, tuple[type, str, str, str]] = {
    "a seal is not recorded": (Chain, "_proceed", "[seal, *attempt.send_openings()]", "attempt.send_openings()"),
    "openings leave before the seal is synced": (
        Chain,
        "_proceed",
        "[seal, *attempt.send_openings()]",
        "[*attempt.send_openings(), seal]",
    ),
    "a seal omits the commitments": (SealedAttempt, "seal", ", *self._commitments.values()", ""),
    "a seal omits the masked total": (
        SealedAttempt,
        "seal",
        "Seal(sums, self.transcript)",
        'Seal(sums, digest("lepton/seal", *self._commitments.values()))',
    ),
    "a seed depends on the nonces": (SealedAttempt, "_seed_for", "self.transcript", "self.transcript, self.head"),
    "an opened seed is not verified": (
        SealedAttempt,
        "unseal",
        " or _commitment(peer, seed) != self._commitments[peer]",
        "",
    ),
    "openings of other totals are used": (Chain, "_contradicts", "isinstance(body, Opening)", "False"),
}
SEALED_BUGS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    **{name: partial(edited, *edit) for name, edit in _SEALED_EDITS.items()},
    "totals have no self masks": _without_self_masks,
}
