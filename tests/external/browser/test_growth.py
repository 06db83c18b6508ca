"""An open page doesn't grow, however much happens. `scripts/test --with browser` runs it."""

import asyncio
import re

import pytest

UPDATES = 600
"""In one stream. A page gets one a second at most, so six streams bring as many as an hour of a busy network."""
STREAMS = 6
GROWTH_MAX = 1.1


@pytest.mark.timeout(600)
async def test_an_open_page_does_not_grow(visit):
    visitor = await visit("north")
    page, streams = visitor.page, 0
    whole = await (await page.context.request.get(visitor.address)).text()
    main = " ".join(re.search(r"<main[^>]*>(.*)</main>", whole, re.DOTALL)[1].split())
    job = '<article class="job"><h3><a href="/jobs/1">A job</a></h3><progress max="9" value="1"></progress></article>'

    async def happen(route):
        """A stream in which the heading changes each time, and a job comes and goes."""
        nonlocal streams
        streams += 1
        events = (f"data: {main.replace('Network ', f'Network {at} ')}{job * (at % 3)}\n\n" for at in range(UPDATES))
        await route.fulfill(content_type="text/event-stream", body="".join(events))

    async def until(count):
        while streams < count:  # noqa: ASYNC110
            await asyncio.sleep(0.2)
        await devtools.send("HeapProfiler.collectGarbage")
        found = await devtools.send("Performance.getMetrics")
        return {one["name"]: one["value"] for one in found["metrics"]}

    devtools = await page.context.new_cdp_session(page)
    await devtools.send("Performance.enable")
    await page.route(re.compile(r"\?live$"), happen)
    await page.reload()

    early, late = await until(2), await until(2 + STREAMS)

    for name in ("JSHeapUsedSize", "Nodes", "JSEventListeners"):
        assert late[name] <= GROWTH_MAX * early[name], (name, early[name], late[name])
