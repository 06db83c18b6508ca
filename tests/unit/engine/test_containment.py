"""Tasks, transfers, training and the supervisor agree on which errors stop the daemon."""

import asyncio
import errno
import socket
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.app.daemon.metrics import Metrics
from node.base.types import Digest
from node.edge.storage.errors import cannot_write
from node.engine.capability import Capability
from node.engine.containment import FatalError, contain_errors
from node.engine.supervisor import Supervisor
from node.engine.tasks import errors as tasks
from node.engine.training.isolation import JobTasks
from node.engine.transfer import failures as transfers

ID = Digest(bytes(32))
BOUNDARIES = {
    "task": lambda: tasks.isolate_errors(ID),
    "transfer": lambda: transfers.isolate_errors("a download"),
    "training": lambda: JobTasks(lambda job, error: None).isolate_errors(ID),
    "supervisor": lambda: Supervisor(lambda name, error: None).containing(Capability()),
}
FATAL = [
    *(OSError(number, "disk") for number in (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS)),
    cannot_write(Path("votes.log"), OSError(errno.ENOSPC, "disk")),
    ExceptionGroup("outer", [KeyError(), ExceptionGroup("inner", [OSError(errno.ENOSPC, "disk")])]),
    FatalError("cannot listen"),
    asyncio.CancelledError(),
]
CONTAINED = [
    KeyError("bug"),
    FileNotFoundError(errno.ENOENT, "missing"),
    PermissionError(errno.EACCES, "denied"),
    OSError("no errno"),
    TimeoutError(),
    ExceptionGroup("group", [KeyError(), ConnectionResetError(errno.ECONNRESET, "reset")]),
]


@pytest.mark.parametrize("boundary", BOUNDARIES)
@pytest.mark.parametrize("error", FATAL, ids=repr)
def test_disk_failures_and_cancellation_propagate(boundary, error):
    with pytest.raises(type(error)) as raised, BOUNDARIES[boundary]():
        raise error

    assert raised.value is error


@pytest.mark.parametrize("boundary", BOUNDARIES)
@pytest.mark.parametrize("error", CONTAINED, ids=repr)
def test_other_errors_are_contained(boundary, error):
    with capture_logs(), BOUNDARIES[boundary]() as attempt:
        raise error

    assert attempt.has_failed


def test_the_callback_receives_only_contained_errors():
    errors, bug = [], KeyError()

    with contain_errors(errors.append) as success:
        pass
    with contain_errors(errors.append):
        raise bug
    with pytest.raises(FatalError), contain_errors(errors.append):
        raise FatalError

    assert (success.has_failed, errors) == (False, [bug])


async def test_a_metrics_address_in_use_stops_the_daemon():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        metrics = Metrics(f"127.0.0.1:{taken.getsockname()[1]}", None, None, None)

        with pytest.raises(OSError, match="cannot serve metrics"):
            await Supervisor(lambda name, error: pytest.fail("it was contained")).run(metrics)
