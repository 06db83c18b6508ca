"""Deliberately broken rules of the engine and the gate. The search must find a violation for each."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from node.app.consent.exits.job_gate import JobGate
from node.engine.training.chain_links import ChainLinks
from node.engine.training.chained import ChainedSums
from node.engine.training.sums_log import SumsLog
from tests.tools.chained_sums.bugs import edited

_EDITS: dict[str, tuple[type, str, str, str]] = {
    "queries are not sealed": (ChainedSums, "_chain", "seal_secret=step.running.data.secret, ", ""),
    "a seal is not recorded": (JobGate, "release_seal", "await self._release(job, slot, sealed)", "pass"),
    "a sum may have a second seal": (JobGate, "release_seal", "raise LeaveError(OTHER_SEAL, REPEAT_RULE)", "return"),
    "a repeat has another dither": (ChainedSums, "_words", "if job.study is not None:", "if False:"),
    "a repeat draws new noise": (ChainedSums, "_words", "if stored is not None:", "if False:"),
    "a lost log is replaced": (SumsLog, "read", "return None", 'self.create(); return b""'),
    "sums never take a relay": (ChainLinks, "_source", "self._fetcher.sources([peer]) or ", ""),
}
BUGS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    name: partial(edited, *edit) for name, edit in _EDITS.items()
}
