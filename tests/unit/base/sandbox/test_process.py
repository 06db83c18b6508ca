"""A child process's output is taken with the response that follows it."""

import os
import sys

from node.base.sandbox.process import ChildProcess


async def test_take_output_includes_what_the_event_loop_has_not_read_yet():
    reader, writer = os.pipe()
    source = f"import os; os.read(0, 1); os.write(2, b'printed'); os.write({writer}, b'.'); open(0, 'rb').read()"
    process = await ChildProcess.start("child", [sys.executable, "-c", source], dict(os.environ), [writer])
    os.close(writer)
    try:
        await process.send({}, [])
        # Blocks the event loop until the child has printed, as a busy machine can.
        os.read(reader, 1)

        assert await process.take_output() == b"printed"
    finally:
        os.close(reader)
        await process.kill()


async def test_kill_ends_the_children_of_a_process_without_its_own_group():
    reader, writer = os.pipe()
    source = f"import os, signal; os.fork() and os.write({writer}, b'.'); signal.pause()"
    process = await ChildProcess.start("child", [sys.executable, "-c", source], dict(os.environ), [writer])
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        pipe.read(1)

        await process.kill()

        assert pipe.read() == b""
