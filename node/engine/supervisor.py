"""Keeps a bug in one capability from stopping consensus.

Capabilities act on ledger state that other members wrote. If an unexpected error ended the daemon, one transaction
could stop it, and stop it again after every restart. Capabilities isolate the errors of single jobs, tasks and
transfers themselves; this is the backstop for the rest.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from node.engine.capability import Capability

RESTART_S_MIN = 1.0
RESTART_S_MAX = 60.0


class Supervisor:
    """Logs unexpected errors of capabilities and restarts them. An `OSError`, such as a full disk, stays fatal."""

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

    @contextmanager
    def containing(self, capability: Capability) -> Iterator[None]:
        """Record and suppress an unexpected error in a call to the capability."""
        try:
            yield
        except Exception as error:
            if any(isinstance(cause, OSError) for cause in _causes(error)):
                raise
            name, cause = type(capability).__name__, next(_causes(error))
            previous, self.failures[name] = self.failures.get(name), cause
            # A callback may fail the same way at every block.
            if repr(previous) != repr(cause):
                self._log_error(name, error)


def _causes(error: Exception) -> Iterator[Exception]:
    """The error itself, or the errors inside it if it is a group."""
    if isinstance(error, ExceptionGroup):
        for inner in error.exceptions:
            yield from _causes(inner)
    else:
        yield error
