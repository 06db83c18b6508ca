"""The table of `lepton resource top`, from a real measurement."""

import os
from dataclasses import asdict

from node.app.text.terminal import plain_console
from node.cli.compute.top import load_table
from node.edge.compute.meter import Meter


def text_of(table):
    console = plain_console(width=120)
    with console.capture() as capture:
        console.print(table)
    return capture.get()


def test_machine_and_leases_are_shown_and_an_old_measurement_is_stale():
    meter = Meter()
    sum(range(3_000_000))

    found = meter.measure([("3f9a" * 16, os.getpid())])
    found = meter.measure([("3f9a" * 16, os.getpid())])
    load = asdict(found)

    assert 0 <= found.pools["3f9a" * 16].cores <= found.cores + 1
    assert 0 < found.pools["3f9a" * 16].memory_bytes < found.machine.memory_bytes < found.memory_bytes
    fresh, stale = (text_of(load_table(load, found.time_s + age_s)) for age_s in (1, 60))
    assert "machine" in fresh
    assert "lease 3f9a3f9a3f9a " in fresh
    assert "stale" not in fresh
    assert "no update from the daemon for 60 s" in stale
