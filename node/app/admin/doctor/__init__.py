"""Diagnoses a member: on demand for `lepton doctor`, and continuously in the daemon.

`registry` lists the checks. `gather` collects facts into a `Snapshot`, which pure functions turn into findings with
advice. `scan` verifies stored files, and `watch` does both for the daemon.
"""

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.gather import gather
from node.app.admin.doctor.registry import examine
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.units import counted

__all__ = ["Finding", "Severity", "Snapshot", "counted", "examine", "gather"]
