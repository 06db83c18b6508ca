"""Runs coroutines in virtual time: the clock jumps to the next timer as soon as nothing else is to be done."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from node.base.types import Instant


class _Jumping(selectors.DefaultSelector):
    """Does not wait for a timer, but says that its time has come."""

    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = super().select(0 if timeout is not None else None)
        if not ready and timeout:
            self.now_s += timeout
        return ready


class InlineExecutor(ThreadPoolExecutor):
    """Works at once on the caller's thread: the virtual clock would not wait for another one."""

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        done: Future[T] = Future()
        try:
            done.set_result(fn(*args, **kwargs))
        except Exception as error:
            # Whoever waits for the work gets it.
            done.set_exception(error)
        return done


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop whose time begins at 0 and costs nothing. It also implements the port `Clock`."""

    def __init__(self) -> None:
        self._jumping = _Jumping()
        super().__init__(self._jumping)
        self.set_default_executor(InlineExecutor(1))

    def time(self) -> float:
        """Virtual seconds."""
        return self._jumping.now_s

    def now(self) -> Instant:
        """The same on both clocks."""
        return Instant(round(1_000 * self.time()), round(1_000 * self.time()))

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Ignore the timeout: a real thread joins the executor, and the clock would jump ahead of it."""
        await super().shutdown_default_executor()


def run_virtually[T](main: Callable[[VirtualLoop], Coroutine[Any, Any, T]]) -> T:
    """Run the coroutine that `main` makes for a new loop, to its end."""
    loop = VirtualLoop()
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        return runner.run(main(loop))
