"""Finds what to report. Titles hold no text that another member could choose, except its name."""

import hashlib
from dataclasses import dataclass
from typing import Literal

from node.api import Member
from node.api.jobs import ACTIVE
from node.api.shapes import HealthFinding, InboxEntry, PurgeNotice, Status
from node.web.attention import describe_finding, need_of


@dataclass(frozen=True, slots=True)
class Event:
    """Something to report once."""

    kind: Literal["decision", "finding", "job", "purge", "stall"]
    key: str
    """Identifies it across restarts."""
    title: str
    page: str
    """The path in the dashboard."""
    details: str = ""


async def current_events(member: Member, org: str) -> list[Event]:
    """The decisions that wait, this member's jobs that have ended, and the purges that its daemon has announced."""
    ended = [
        _ended(job["id"], job["state"])
        for job in await member.jobs.list()
        if job["state"] not in ACTIVE and (org == job["proposer"] or org in job["approved"])
    ]
    purges = map(_purge, (await member.status()).get("purge_notices", ()))
    return [*map(_decision, await member.inbox()), *ended, *purges]


def finding_events(status: Status) -> list[Event]:
    """What the self-check has found."""
    return [_finding(finding) for finding in status.get("findings", ())]


def _finding(finding: HealthFinding) -> Event:
    title = f"The self-check reports a {finding['severity']} ({finding['area']})"
    details = "For the details and the fix, run: lepton doctor" if finding["is_private"] else describe_finding(finding)
    return Event("finding", f"finding/{finding['id']}", title, "/", details)


def _purge(notice: PurgeNotice) -> Event:
    page = "studies" if notice["kind"] == "study" else "jobs"
    title = f"The files of {notice['kind']} {notice['id'][:8]} will be deleted after {notice['keep_until']}"
    return Event("purge", f"purge/{notice['id']}", title, f"/{page}/{notice['id']}")


def _ended(job: str, state: str) -> Event:
    return Event("job", f"job/{job}", f"Training job {job[:8]} has ended ({state})", f"/jobs/{job}")


def _decision(entry: InboxEntry) -> Event:
    # The outboxes store these keys, so another formula would repeat every notification after an upgrade.
    key = hashlib.sha256(repr(need_of(entry)).encode()).hexdigest()[:32]
    return Event("decision", f"decision/{key}", entry["title"], entry["page"])


class StallWatch:
    """Notices that the ledger cannot advance. An idle ledger makes no blocks, so its age alone says nothing."""

    def __init__(self, after_s: float) -> None:
        self._after_s = after_s
        self._since: tuple[int, float] | None = None

    def events(self, status: Status, now_s: float) -> list[Event]:
        """The stall, once it has lasted long enough."""
        height = status["height"]
        if not _is_stuck(status):
            self._since = None
        elif self._since is None or self._since[0] != height:
            self._since = (height, now_s)
        elif now_s - self._since[1] >= self._after_s:
            return [Event("stall", f"stall/{height}", "The ledger has stalled", "/")]
        return []


def _is_stuck(status: Status) -> bool:
    if status["halted"]:
        return False
    if status["pending"] or status["unfit_because"]:
        return True
    consensus = status["agreement"]
    present = {peer["org"] for peer in status["peers"] if peer["connected"]} | {status["org"]}
    return consensus is not None and len(present.intersection(consensus["members"])) < consensus["quorum"]
