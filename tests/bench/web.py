"""Part `web`: what the dashboard weighs, how fast it is, and what open pages cost the ledger. Four daemons.

`page_kb`: the first page with all files that it loads, uncompressed.
`page_over_bare`: the median time of the first page while the members train, over that of as many bytes from a bare
starlette application on the same machine, each asked in turn. There is a pause of `PAUSE_S` before each request, after
which the dashboard reads everything anew.
`viewers_block_p99_over_alone`: the 99th percentile of a transaction's latency, submitted to final, at a member at whose
first page `VIEWERS` browsers look, over the same without them; in turns.
"""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median
from typing import Self
from urllib.parse import urlsplit

from rich.console import Console

from node.app.folder.login import Login, login_of
from node.app.folder.settings import Folder
from node.app.practice.plan import member_names, partition_rows, read_scenario
from node.app.practice.processes import ProcessCluster
from node.app.practice.run import propose_and_approve
from node.app.practice.screen import Screen
from node.web.pages import FRESH_S
from tests.bench import barepage
from tests.bench.consensus import final_latencies
from tests.bench.crew import Crew
from tests.bench.metrics import Metric, percentile, ratio

VIEWERS = 50
TURNS = 2
PAGES = 25
PAUSE_S = 1.2 * FRESH_S
ROUNDS = 1_000
"""More than the measurement needs."""


async def measure_web(root: Path) -> list[Metric]:
    """The three metrics. Raises `ClusterError`, `OperatorError`."""
    scenario = read_scenario("heart")
    members = member_names(scenario, None)
    cluster = ProcessCluster(root, [org for org, _ in members])
    try:
        shares = await asyncio.to_thread(partition_rows, scenario, members, root, 0)
        await asyncio.to_thread(cluster.found, scenario.name)
        await cluster.start()
        asked = shares[0].org
        login = login_of(Folder(cluster.folder(asked)))
        viewed = await _latencies(cluster, asked, login)
        job_file = scenario.folder / "job.json"
        await propose_and_approve(cluster, job_file, shares, ROUNDS, Screen(Console(quiet=True)))
        weight, speed = await _page(root, login)
    finally:
        await asyncio.to_thread(cluster.stop)
    return [weight, speed, viewed]


async def _latencies(cluster: ProcessCluster, org: str, login: Login) -> Metric:
    alone, viewed = list[float](), list[float]()
    for turn in range(TURNS):
        alone += await final_latencies(cluster, org, first=2_000 * turn)
        async with _viewers(login):
            viewed += await final_latencies(cluster, org, first=2_000 * turn + 1_000)
    raw = {
        f"{name}_p{of}_ms": percentile(found, of) * 1000
        for name, found in (("viewed", viewed), ("alone", alone))
        for of in (99, 50)
    }
    return ratio("viewers_block_p99_over_alone", raw["viewed_p99_ms"], raw["alone_p99_ms"], raw)


async def _page(root: Path, login: Login) -> tuple[Metric, Metric]:
    port = urlsplit(login.address).port or 0
    async with await Browser.open(port, login) as browser:
        page = await browser.get("/")
        files = set(re.findall(r'(?:src|href)="(/static/[^"]+)"', page.decode()))
        sizes = [len(page), *[len(await browser.get(file)) for file in files]]
    own, others = list[float](), list[float]()
    async with Crew(barepage.MODULE, [()], root / "bare.log") as crew:
        crew.tell({"bytes": len(page)})
        (hello,) = await crew.gather("port")
        for _ in range(PAGES):
            await asyncio.sleep(PAUSE_S)
            own.append(await _seconds(port, login))
            others.append(await _seconds(hello["port"]))
    raw = {"page_p50_ms": median(own) * 1000, "bare_p50_ms": median(others) * 1000}
    weight = Metric("page_kb", sum(sizes) / 1000, {"html_kb": len(page) / 1000, "files": float(len(files))})
    return weight, ratio("page_over_bare", raw["page_p50_ms"], raw["bare_p50_ms"], raw)


async def _seconds(port: int, login: Login | None = None) -> float:
    """How long the first page takes, with its connection."""
    since = time.perf_counter()
    async with await Browser.open(port, login) as browser:
        await browser.get("/")
    return time.perf_counter() - since


@asynccontextmanager
async def _viewers(login: Login) -> AsyncIterator[None]:
    """Browsers with the first page open, which is kept current."""
    port = urlsplit(login.address).port or 0
    browsers = [await Browser.open(port, login) for _ in range(VIEWERS)]
    watching = [asyncio.create_task(browser.watch("/?live")) for browser in browsers]
    try:
        yield
    finally:
        for task in watching:
            task.cancel()
        await asyncio.gather(*watching, return_exceptions=True)
        for browser in browsers:
            await browser.close()


class Browser:
    """One kept connection, as a browser has it."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, head: str) -> None:
        self._reader = reader
        self._writer = writer
        self._head = head

    @classmethod
    async def open(cls, port: int, login: Login | None = None) -> Self:
        """Connect, signed in at the dashboard of `login`."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        cookie = "" if login is None else f"Cookie: lepton-{port}={login.token('visit', 3_600)}\r\n"
        return cls(reader, writer, f"Host: 127.0.0.1:{port}\r\n{cookie}")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    async def close(self) -> None:
        """End the connection."""
        self._writer.close()
        await self._writer.wait_closed()

    async def get(self, path: str) -> bytes:
        """The body of a page or file."""
        head = await self._ask(path)
        found = re.search(rb"(?i)content-length: (\d+)", head)
        assert found is not None, head
        return await self._reader.readexactly(int(found[1]))

    async def watch(self, path: str) -> None:
        """Read what comes until cancelled."""
        await self._ask(path)
        while await self._reader.read(1 << 16):
            pass

    async def _ask(self, path: str) -> bytes:
        self._writer.write(f"GET {path} HTTP/1.1\r\n{self._head}\r\n".encode())
        head = await self._reader.readuntil(b"\r\n\r\n")
        assert b" 200 " in head.splitlines()[0], head
        return head
