"""The first lines of both forms of `lepton status`: who is online, what is wrong, and what waits for the user."""

from collections.abc import Sequence
from typing import Final

from node.app.text.member_lists import some_of
from node.cli.basics import print_table, print_text, sanitize
from node.edge.rpc.shapes import Status

Row = tuple[str, str]

LAG_BLOCKS_MAX: Final = 3
"""A peer's height is as it last announced it, so one that is in sync can seem a few blocks behind."""

_NUMBERS: Final = ("One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine")
_PLURALS: Final = {
    "agreement": "agreements",
    "applicant": "applicants",
    "job": "jobs",
    "linkage": "linkages",
    "motion": "motions",
    "query": "queries",
    "request": "requests",
    "study": "studies",
    "task": "tasks",
}
"""The kinds of inbox entry whose names can stand in a sentence. The others are called decisions."""


def print_status(
    status: Status, *, problems: Sequence[Row], waiting: Sequence[Row] | None, others: Sequence[Row], advice: str
) -> None:
    """Print the summary, and then the rows, of which the most urgent come first.

    `waiting` is None if it is unknown what waits. `advice` says how this user finds the cause of a missing connection.
    """
    name = sanitize(f"{status['org']} in network {status['network']}", keep_newlines=False)
    headline = [_presence(status)]
    if problems:
        headline.append(_sentence(len(problems), "problem needs", "problems need") + " attention.")
    if waiting is not None:
        headline.append(_what_waits([kind for kind, _ in waiting]))
    print_text(f"{name}: {' '.join(headline)}")
    for line in _peer_lines(status, advice):
        print_text(line)
    if rows := [*problems, *(waiting or ()), *others]:
        print_table("", ["", ""], rows)


def voters_of(status: Status) -> list[str]:
    """The voting members. Empty while this member catches up, because they may have changed since."""
    if "agreement" not in status:
        # A remote user gets only the peers, which may include candidates.
        return [status["org"], *(peer["org"] for peer in status["peers"])]
    consensus = status["agreement"]
    if consensus is None or status.get("admission") or status.get("download"):
        return []
    if status["silent_because"] is not None and consensus["height"] <= status["height"]:
        return []
    return list(consensus["members"])


def _presence(status: Status) -> str:
    if status.get("admission"):
        return "Not admitted yet."
    voters = voters_of(status)
    if not voters:
        return "Catching up."
    # Two members that accept no connections reach each other only through a third.
    online = {peer["org"] for peer in status["peers"] if peer["connected"] or peer.get("linked_with")}
    online.add(status["org"])
    presence = f"{len(online.intersection(voters))} of {len(voters)} online."
    return presence if status["org"] in voters else f"{presence} You are not a voting member."


def _peer_lines(status: Status, advice: str) -> list[str]:
    voters = voters_of(status)
    if not voters:
        return []
    heights = {peer["org"]: peer["height"] for peer in status["peers"] if peer["connected"]}
    lines = []
    missing = [org for org in voters if org not in heights and org != status["org"]]
    if missing:
        lines.append(f"Not connected to: {some_of(missing)}. {advice}")
    consensus = status.get("agreement")
    if consensus is not None and len(voters) - len(missing) < consensus["quorum"]:
        lines.append(f"No quorum: approvals, votes and training need {consensus['quorum']} connected members.")
    lowest = status["height"] - LAG_BLOCKS_MAX
    if behind := [org for org, height in heights.items() if height is not None and height < lowest]:
        lines.append(f"Still catching up: {some_of(behind)}.")
    return lines


def _what_waits(kinds: Sequence[str]) -> str:
    if not kinds:
        return "Nothing waits for you."
    if len(set(kinds)) == 1 and kinds[0] in _PLURALS:
        return _sentence(len(kinds), f"{kinds[0]} waits", f"{_PLURALS[kinds[0]]} wait") + " for you."
    return _sentence(len(kinds), "decision waits", "decisions wait") + " for you."


def _sentence(count: int, singular: str, plural: str) -> str:
    number = _NUMBERS[count - 1] if count <= len(_NUMBERS) else f"{count:,}"
    return f"{number} {singular if count == 1 else plural}"
