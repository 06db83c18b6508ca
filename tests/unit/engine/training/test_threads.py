"""Little work stays on the loop's thread, much never does."""

import threading

import pytest

from node.engine.training.threads import INLINE_BYTES_MAX, to_thread_if_large


@pytest.mark.parametrize(("size", "here"), [(0, True), (INLINE_BYTES_MAX, True), (INLINE_BYTES_MAX + 1, False)])
async def test_only_little_work_is_done_on_the_loops_thread(size, here):
    def work(number):
        return number + 1, threading.current_thread() is threading.main_thread()

    assert await to_thread_if_large(size, work, 4) == (5, here)


async def test_what_the_work_raises_comes_to_who_asked():
    def work():
        raise ValueError("no chunk")

    for size in (1, INLINE_BYTES_MAX + 1):
        with pytest.raises(ValueError, match="no chunk"):
            await to_thread_if_large(size, work)
