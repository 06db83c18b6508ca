"""Words the watchdog's stalls as findings. The status carries them to every other view."""

from collections.abc import Mapping
from typing import Final

from node.base.messages import Message
from node.edge.rpc.shapes import HealthFinding
from node.edge.rpc.types import PROGRESS_AREA
from node.engine.watchdog import ENGINE

_DISK_ADVICE: Final = (
    "check the disk or the network storage of the member's folder. The member catches up by itself once the write ends"
)
_CALL_ADVICE: Final = "check the disks and remote stores that this member uses. If they work, restart the daemon"


def stall_findings(stalls: Mapping[str, int]) -> list[HealthFinding]:
    """A problem for each of `Watchdog.stalls`. The self-check cannot report them, because it may hang too."""
    findings: list[HealthFinding] = []
    for part, seconds in sorted(stalls.items()):
        if part == ENGINE:
            says = Message.of(
                "a write to the disk has not finished for {seconds:,} s, so this member cannot vote or store blocks",
                seconds=seconds,
            )
            advice = _DISK_ADVICE
        else:
            says = Message.of(
                "{component} has made no progress for {seconds:,} s, as it waits for a disk or a remote store",
                component=part,
                seconds=seconds,
            )
            advice = _CALL_ADVICE
        findings.append(
            {
                "id": f"stalled-{part.lower()}",
                "area": PROGRESS_AREA,
                "severity": "problem",
                "says": says,
                "advice": advice,
                "is_private": False,
            }
        )
    return findings
