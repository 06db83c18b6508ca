"""The blocking client: what it derives from the async one, and how calls, callbacks and interrupts cross threads."""

import asyncio
import contextvars
import gc
import inspect
import pydoc
import signal
import threading
import weakref
from functools import cached_property

import pytest

import lepton
from node.api import DaemonUnreachable, InvalidArgument, Member
from node.api.blocking import blocking
from node.api.session import run_in_thread
from node.app.folder.settings import Settings, SettingsError, write_settings


class Service:
    """Use it with `async with`, and `await` its methods."""

    def __init__(self):
        self.events = []
        self.has_ended = threading.Event()

    async def __aenter__(self):
        return self

    async def __aexit__(self, kind, error, trace):
        self.events.append(kind)

    async def child(self):
        return Service()

    async def keep_context(self):
        self.events.append(contextvars.copy_context())
        return threading.Event()

    async def fail(self, error):
        raise error

    async def count(self):
        try:
            yield 1
            yield 2
            raise InvalidArgument("no more")
        finally:
            self.has_ended.set()

    async def hang(self):
        try:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            self.events.append("cleaned up")

    async def publish(self, *, confirm):
        answer = confirm()
        self.events.append("published")
        return answer

    async def work(self, *, progress):
        def steps():
            try:
                while progress():
                    pass
            finally:
                self.has_ended.set()

        await run_in_thread(steps)


def interrupt():
    raise KeyboardInterrupt


@pytest.fixture
def folder(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:1"))
    return tmp_path


@pytest.mark.tier("ci")
def test_every_method_of_the_async_client_has_a_blocking_twin(folder):
    original, member = Member(folder), lepton.connect(folder)
    groups = [name for name, value in vars(Member).items() if isinstance(value, cached_property)]

    for source, twin in [(original, member), *((getattr(original, name), getattr(member, name)) for name in groups)]:
        assert dir(twin) == [name for name in dir(source) if not name.startswith("_")]
        for name, function in inspect.getmembers(type(source), inspect.isfunction):
            if not name.startswith("_"):
                method = getattr(type(twin), name)
                assert not inspect.iscoroutinefunction(method)
                assert inspect.signature(method).parameters == inspect.signature(function).parameters


def test_help_describes_blocking_calls(folder):
    member = lepton.connect(folder)

    text = pydoc.render_doc(member, renderer=pydoc.plaintext) + pydoc.render_doc(member.jobs, renderer=pydoc.plaintext)

    assert "Training jobs." in text
    assert "for job, status in member.jobs.watch(proposed.id):" in text
    assert [word for word in ("async ", "await ", "AsyncIterator") if word in text] == []


def test_folder_without_a_member_is_rejected_at_once(tmp_path):
    with pytest.raises(SettingsError, match="not a member's folder"):
        lepton.connect(tmp_path)


async def test_calls_work_in_a_running_loop_and_after_close(folder, monkeypatch):
    monkeypatch.chdir(folder)
    member = lepton.connect(".")
    monkeypatch.chdir("/")

    for _ in range(2):
        with member, pytest.raises(DaemonUnreachable, match=str(folder)):
            member.jobs.list()


def test_context_manager_passes_on_the_error():
    service = Service()
    wrapped = blocking(service)

    with pytest.raises(KeyError), wrapped as entered:
        raise KeyError

    assert entered is wrapped
    assert service.events == [KeyError]


@pytest.mark.tier("ci")
def test_a_context_that_outlives_a_call_does_not_keep_its_result():
    service = blocking(Service())

    result = weakref.ref(service.keep_context())
    # The loop releases the first call's handles before it runs another.
    service.child()
    gc.collect()

    assert result() is None


def test_returned_handles_block_too():
    assert blocking(Service()).child().child().events == []


@pytest.mark.parametrize("error", [InvalidArgument("bad"), TimeoutError(), SystemExit(3)])
def test_errors_reach_the_caller_and_the_loop_survives(error):
    service = blocking(Service())

    with pytest.raises(type(error)) as raised:
        service.fail(error)

    assert raised.value is error
    assert service.child().events == []


def test_iterator_yields_items_and_then_the_error():
    items = blocking(Service()).count()

    assert [next(items), next(items)] == [1, 2]
    with pytest.raises(InvalidArgument, match="no more"):
        next(items)


def test_leaving_a_loop_closes_the_async_generator():
    service = Service()

    for _ in blocking(service).count():
        break

    assert service.has_ended.wait(60)


def test_interrupt_cancels_the_call_and_waits_for_its_cleanup():
    service = Service()

    with pytest.raises(KeyboardInterrupt):
        blocking(service).hang()

    assert service.events == ["cleaned up"]


def test_callbacks_run_in_the_calling_thread():
    service, threads = blocking(Service()), []

    threads.append(service.publish(confirm=threading.current_thread))
    service.work(progress=lambda: threads.append(threading.current_thread()))

    assert threads == [threading.current_thread()] * 2


@pytest.mark.parametrize(("confirm", "error"), [(interrupt, KeyboardInterrupt), (lambda: 1 / 0, ZeroDivisionError)])
def test_interrupted_or_failed_prompt_confirms_nothing(confirm, error):
    service = Service()

    with pytest.raises(error):
        blocking(service).publish(confirm=confirm)

    assert service.events == []


def test_interrupt_stops_a_worker_thread_at_its_next_callback():
    service = Service()

    with pytest.raises(KeyboardInterrupt):
        blocking(service).work(progress=interrupt)

    assert service.has_ended.wait(60)


def test_call_from_a_callback_is_an_error_instead_of_a_deadlock():
    service = blocking(Service())

    with pytest.raises(RuntimeError, match="a callback cannot call the client"):
        service.publish(confirm=service.child)
