"""Diagnoses a member for `lepton doctor`, with or without a running daemon.

`gather` collects facts into a `Snapshot`. `findings`, `network` and `quorum` are pure functions that turn it into
findings with advice.
"""

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.gather import gather
from node.app.admin.doctor.registry import examine
from node.app.admin.doctor.snapshot import Snapshot
from node.common.units import counted

__all__ = ["Finding", "Severity", "Snapshot", "counted", "examine", "gather"]
