"""Diagnoses a member for `lepton doctor`, with or without a running daemon.

`gather` collects facts into a `Snapshot`. `findings`, `network` and `quorum` are pure functions that turn it into
findings with advice.
"""

from node.app.amounts import counted
from node.app.doctor.finding import Finding, Severity
from node.app.doctor.findings import examine
from node.app.doctor.gather import daemon_reading, gather
from node.app.doctor.snapshot import Snapshot

__all__ = ["Finding", "Severity", "Snapshot", "counted", "daemon_reading", "examine", "gather"]
