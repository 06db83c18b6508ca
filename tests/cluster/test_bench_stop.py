"""`scripts/bench` stops on SIGTERM, keeps its finished results, and leaves nothing behind."""

import json
import re
import subprocess
import sys
import time
from contextlib import contextmanager

import psutil
import pytest

from node.app.practice.command import clusters_folder
from node.app.practice.signals import INTERRUPTED
from tests.bench import namespaces
from tests.tools import ROOT

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(300)]


@contextmanager
def running(results, *words):
    command = [sys.executable, "-c", "from tests.bench.command import main; main('')", "--json", results, *words]
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(command, cwd=ROOT, **output) as bench:
        try:
            yield bench
        finally:
            bench.terminate()


def descendants_once(bench, word, count):
    """Wait until `count` of the benchmark's processes have this word in their command."""
    while bench.poll() is None:
        descendants = psutil.Process(bench.pid).children(recursive=True)
        if sum(word in command_of(process) for process in descendants) >= count:
            return descendants
        time.sleep(0.1)
    pytest.fail(bench.stdout.read())


def command_of(process):
    try:
        return process.cmdline()
    except psutil.NoSuchProcess:
        return []


def assert_stops(bench, descendants):
    bench.terminate()
    output, _ = bench.communicate()
    assert bench.returncode == INTERRUPTED, output
    assert [process for process in descendants if process.is_running()] == []
    assert list(clusters_folder().glob(f"bench-*-{bench.pid}")) == []
    return output


def test_a_part_that_computes_in_other_processes_is_stopped_and_earlier_results_are_kept(tmp_path):
    with running(tmp_path / "results.json", "sharing-rules", "private-statistics-50000", "--count", "9999") as bench:
        output = assert_stops(bench, descendants_once(bench, "--multiprocessing-fork", 1))

    saved = json.loads((tmp_path / "results.json").read_text())
    assert (list(saved["figures"]), saved["unfinished"]) == (["decisions_per_s"], ["private-statistics-50000"])
    assert re.search(r"run 1 of 1 took \d+ s: decisions_per_s", output)


def test_daemons_and_namespaces_are_removed_even_if_their_creator_is_killed(tmp_path):
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    with running(tmp_path / "results.json", "wan-delays") as bench:
        descendants = descendants_once(bench, "--log-json", 4)
        (part,) = psutil.Process(bench.pid).children()
        own = {name for name in namespaces.existing() if name.split("-")[1] == str(part.pid)}
        # It then ignores SIGTERM, like a part that is stuck in a long call.
        part.suspend()
        assert_stops(bench, descendants)

    assert len(own) == 5
    assert not own & namespaces.existing()
