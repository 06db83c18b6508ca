"""A worker that serves one text from a bare starlette application, to measure what a page takes without Lepton.

Run as `python -m tests.bench.barepage` by `Crew`.
"""

import asyncio
import socket

import uvicorn
import uvloop
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import HTMLResponse
from starlette.routing import Route

from tests.bench.crew import Worker

MODULE = "tests.bench.barepage"


async def _run() -> None:
    worker = await Worker.open()
    hello = await worker.hear()
    if hello is None:
        return
    text = "x" * hello["bytes"]

    async def page(request: Request) -> HTMLResponse:
        return HTMLResponse(text)

    listener = socket.create_server(("127.0.0.1", 0))
    server = uvicorn.Server(uvicorn.Config(Starlette(routes=[Route("/", page)]), log_level="critical"))
    serving = asyncio.create_task(server.serve([listener]))
    worker.say({"port": listener.getsockname()[1]})
    assert await worker.hear() is None, "the conductor has nothing more to say"
    server.should_exit = True
    await serving


if __name__ == "__main__":
    uvloop.run(_run())
