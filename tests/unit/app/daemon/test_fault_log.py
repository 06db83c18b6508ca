"""A peer that goes on doing wrong does not fill the disk with log, and hides no other's faults."""

from node.app.daemon.fault_log import LOGGED_AT_ONCE, LOGGED_PER_S, FaultLog
from node.base.types import OrgId

A, B = OrgId("a"), OrgId("b")


def test_of_one_peers_faults_some_are_logged_and_the_others_counted():
    now, lines = [0.0], []
    faults = FaultLog(lambda *line: lines.append(line), lambda: now[0])

    for _ in range(1_000):
        faults.note(A, "lies")
    faults.note(B, "lies too")
    now[0] += 1 / LOGGED_PER_S
    faults.note(A, "lies on")

    assert lines[:LOGGED_AT_ONCE] == [(A, "lies", 0)] * LOGGED_AT_ONCE
    assert lines[LOGGED_AT_ONCE:] == [(B, "lies too", 0), (A, "lies on", 1_000 - LOGGED_AT_ONCE)]
