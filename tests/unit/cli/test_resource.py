"""The output of `lepton resource top` and `lepton resource release`, given the daemon's answers."""

from dataclasses import asdict
from types import SimpleNamespace

import pytest

from node.cli.compute import resource, top
from node.edge.compute.meter import Meter

CONTEXT = SimpleNamespace(obj=None)


def test_top_prints_one_snapshot_without_a_terminal(monkeypatch, capsys):
    statuses = iter([{"load": None}, {"load": asdict(Meter().measure([]))}])
    monkeypatch.setattr(top, "call_member", lambda *_: next(statuses))
    monkeypatch.setattr(top, "POLL_INTERVAL_S", 0)

    top.top(CONTEXT)

    assert capsys.readouterr().out.count("machine") == 1


@pytest.mark.parametrize(("prefix", "expected"), [("3f9a", "Withdrew request 3f9a."), ("77b0", "Ended lease 77b0.")])
def test_release_tells_a_waiting_request_from_a_lease(monkeypatch, prefix, expected):
    summaries = []
    monkeypatch.setattr(resource, "call_member", lambda *_, json: {"waiting": [{"id": "3f9a" * 16}]})
    monkeypatch.setattr(resource, "publish", lambda *_, json, done: summaries.append(done))

    resource.release(CONTEXT, prefix)

    assert summaries == [expected]
