"""Keeps a bug in one capability from stopping consensus.

Capabilities contain the errors of single jobs, tasks and transfers themselves; this is the backstop for the rest.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

from node.engine.capability import Capability
from node.engine.containment import Attempt, causes, contain_errors

RESTART_S_MIN = 1.0
RESTART_S_MAX = 60.0


class Supervisor:
    """Logs unexpected errors of capabilities and restarts them. `node.engine.containment` says what is fatal."""

    def __init__(self, log_error: Callable[[str, Exception], None]) -> None:
        """`log_error` receives the capability's name and the error."""
        self._log_error = log_error
        self.failures: dict[str, Exception] = {}
        """The last unexpected error of each capability, by its name."""

    async def run(self, capability: Capability) -> None:
        """Run the capability until it returns or is cancelled, restarting it with exponential back-off."""
        pause_s = RESTART_S_MIN
        while True:
            with self.containing(capability):
                await capability.run()
                return
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RESTART_S_MAX)

    def containing(self, capability: Capability) -> AbstractContextManager[Attempt]:
        """Record and suppress an unexpected error in a call to the capability."""
        return contain_errors(partial(self._record, type(capability).__name__))

    def _record(self, name: str, error: Exception) -> None:
        cause = next(causes(error))
        previous, self.failures[name] = self.failures.get(name), cause
        # A callback may fail the same way at every block.
        if repr(previous) != repr(cause):
            self._log_error(name, error)
