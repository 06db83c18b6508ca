"""An unexpected error in a capability is logged and contained; a disk error is not."""

import errno

import pytest

from node.engine import supervisor
from node.engine.capability import Capability
from node.engine.supervisor import Supervisor


class Flaky(Capability):
    def __init__(self, *errors):
        self.errors = list(errors)

    async def run(self):
        if self.errors:
            raise self.errors.pop(0)


async def test_a_failed_capability_is_restarted_and_each_distinct_error_is_logged(monkeypatch):
    monkeypatch.setattr(supervisor, "RESTART_S_MIN", 0)
    logged, last = [], KeyError("range")
    capability = Flaky(IndexError(-9), IndexError(-9), ExceptionGroup("tasks", [last]))
    watching = Supervisor(lambda part, error: logged.append((part, type(error))))

    await watching.run(capability)

    assert capability.errors == []
    assert logged == [("Flaky", IndexError), ("Flaky", ExceptionGroup)]
    assert watching.failures == {"Flaky": last}


async def test_a_disk_error_stays_fatal_even_beside_a_bug():
    error = ExceptionGroup("tasks", [KeyError(), ExceptionGroup("inner", [OSError(errno.ENOSPC, "disk full")])])

    with pytest.raises(ExceptionGroup) as raised:
        await Supervisor(lambda part, error: None).run(Flaky(error))

    assert raised.value is error
