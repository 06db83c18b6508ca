"""Calls that outlive their requests, and their idempotency keys."""

import asyncio
import time

import pytest
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from structlog.testing import capture_logs

from node.api.http.methods import REPLY_S, http_method, is_read
from node.app.operations.table import http_methods
from node.web.api import calls as module
from node.web.api.calls import USER_CALLS_MAX, Calls, Change, Running, UnknownCall
from node.web.permissions import User


def of(name, job=None, role="analyst"):
    state = {"user": User(name, (role,)), "action": None, "logged": {}, "subject": {"job": job}}
    return Request({"type": "http", "method": "POST", "path": "/do/jobs.stop", "state": state})


class Work:
    """Replies with the number of its run, once `finished` is set."""

    def __init__(self, *, is_slow=False):
        self.runs, self.finished = 0, asyncio.Event()
        if not is_slow:
            self.finished.set()

    async def __call__(self):
        self.runs += 1
        reply = Response(f"run {self.runs}")
        await self.finished.wait()
        return reply


async def refusal(call):
    with pytest.raises(HTTPException) as raised:
        await call
    return raised.value


def test_replies_come_within_ten_seconds_and_files_are_never_kept():
    assert REPLY_S < 10
    assert all(is_read(name) for name in http_methods() if http_method(name).result is bytes)


async def test_a_slow_call_continues_and_only_its_user_gets_the_reply():
    calls, slow = Calls(reply_s=0.01), Work(is_slow=True)

    token, *_ = [(await calls.run(of("ana", "3f9a"), slow)).token for _ in range(USER_CALLS_MAX)]

    assert (await refusal(calls.run(of("ana"), slow))).status_code == 429
    assert isinstance(await calls.run(of("otto"), slow), Running)
    slow.finished.set()
    assert (await refusal(calls.wait(of("otto"), token))).status_code == 404
    assert (await refusal(calls.wait(of("ana", role="viewer"), token))).status_code == 403
    assert (await calls.wait(last := of("ana"), token)).body == b"run 1"
    assert last.state.subject == {"job": "3f9a"}
    assert (await refusal(calls.wait(of("ana"), token))).status_code == 404


async def test_a_key_runs_its_call_once_and_is_bound_to_the_user_and_the_content():
    calls, work, change = Calls(reply_s=0.01), Work(is_slow=True), Change("key", b"content")

    assert [await calls.run(of("ana", "3f9a"), work, change) for _ in range(2)] == [Running("key")] * 2
    work.finished.set()
    first, again = of("ana"), of("ana")

    assert (await calls.wait(first, "key")).body == b"run 1"
    assert (await calls.run(again, work, change)).body == b"run 1"
    assert (first.state.subject, again.state.subject) == ({"job": "3f9a"}, {"job": None})
    assert (await refusal(calls.run(of("ana"), work, Change("key", b"other")))).status_code == 422
    assert (await refusal(calls.run(of("ana", role="viewer"), work, change))).status_code == 403
    assert (await refusal(calls.run(of("ana"), work, Change("k" * 256, b"")))).status_code == 400
    assert (await calls.run(of("otto"), work, change)).body == b"run 2"


async def test_the_calls_of_analysts_cannot_block_an_approver(monkeypatch):
    monkeypatch.setattr(module, "CALLS_MAX", 1)
    calls = Calls(reply_s=0.01)
    await calls.run(of("ana"), Work(is_slow=True))

    assert (await refusal(calls.run(of("otto"), Work()))).status_code == 429
    assert isinstance(await calls.run(of("eva", role="approver"), Work(is_slow=True)), Running)
    calls.close()


async def test_a_slow_change_is_logged_when_it_ends_although_nobody_waits():
    calls, work, request = Calls(reply_s=0.01), Work(is_slow=True), of("ana")
    before = asyncio.all_tasks()
    await calls.run(request, work, Change("key", b""))
    running = asyncio.all_tasks() - before

    with capture_logs() as lines:
        request.state.logged |= {"outcome": "done", "transaction": "3f9a"}
        work.finished.set()
        await asyncio.wait(running)

    assert [(line["user"], line["status"], line["transaction"]) for line in lines] == [("ana", 200, "3f9a")]
    await calls.wait(later := of("ana"), "key")
    assert later.state.logged == {}


async def test_a_dropped_reply_does_not_run_its_call_again(monkeypatch):
    monkeypatch.setattr(module, "KEPT_BYTES_MAX", len("run 1"))
    calls, work = Calls(), Work()
    for key in "ab":
        await calls.run(of("ana"), work, Change(key, b""))

    assert (await refusal(calls.run(of("ana"), work, Change("a", b"")))).status_code == 410
    assert (await calls.run(of("ana"), work, Change("b", b""))).body == b"run 2"


@pytest.mark.parametrize(("limit", "value"), [("USER_RECORDS_MAX", 1), ("KEPT_S", 0)])
async def test_a_forgotten_call_is_never_reported_as_not_having_arrived(monkeypatch, limit, value):
    monkeypatch.setattr(module, limit, value)
    calls, work = Calls(), Work()
    await asyncio.sleep(0.05)
    sent_s = time.monotonic()
    for key in "abc":
        await calls.run(of("ana"), work, Change(key, b""))

    others, own = [await refusal(calls.wait(of(name), "a")) for name in ("otto", "ana")]

    assert isinstance(own, UnknownCall)
    assert own.remembered_s <= time.monotonic() - sent_s
    assert others.remembered_s >= 0.04
