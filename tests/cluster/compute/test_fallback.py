"""`unconfined = true` on a machine without a working sandbox.

tests/external/sandbox/test_fallback.py has the other case.
"""

import subprocess
import sys

import pytest

from node.base.sandbox.sandbox import describe_sandbox, uses_sandbox
from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.local import LocalEngine

WORK = WorkRange(WorkProgram("test", "def run(item, data, config): return item"), [7], needs=Resources(1, 200 << 20))
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="bubblewrap is used only on Linux")


@pytest.fixture
def bwrap(tmp_path, monkeypatch):
    """Empties PATH, and returns a function that puts a script there as bubblewrap."""
    monkeypatch.setenv("PATH", str(tmp_path))

    def install(script):
        (tmp_path / "bwrap").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "bwrap").chmod(0o700)

    return install


@pytest.mark.parametrize("script", [None, "echo no namespaces >&2; exit 1"], ids=["missing", "broken"])
async def test_only_who_set_unconfined_runs_programs_without_a_sandbox(bwrap, script):
    if script is not None:
        bwrap(script)
    engine, found = LocalEngine(Resources(1, 1 << 30), unconfined=True), []
    try:
        await engine.run(WORK, found.append)
        # As another member on the same Dask worker, which must not get the warm process.
        with pytest.raises(WorkError, match="unconfined = true"):
            await engine.run_as(WORK, found.append, needs_sandbox=True, unconfined=False)
    finally:
        await engine.close()

    assert [result.value for result in found] == [7]
    assert describe_sandbox(unconfined=True).startswith("none: ")
    assert "will not run" in describe_sandbox(unconfined=False)


@linux_only
def test_a_sandbox_that_has_worked_stays_mandatory(bwrap):
    bwrap("exit 0")
    assert describe_sandbox(unconfined=True) == "no network, no keys, no other data"

    bwrap("exit 1")

    assert uses_sandbox(unconfined=True)


@linux_only
def test_an_overloaded_machine_does_not_fall_back(bwrap, monkeypatch):
    def time_out(command, **_options):
        raise subprocess.TimeoutExpired(command, 1)

    bwrap("exit 0")
    monkeypatch.setattr(subprocess, "run", time_out)

    assert uses_sandbox(unconfined=True)
