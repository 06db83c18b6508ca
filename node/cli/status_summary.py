"""The first lines of both forms of `lepton status`: who is online, what is wrong, and what waits for the user."""

from collections.abc import Sequence
from typing import Final

from node.app.text.member_lists import some_of
from node.app.text.presence import presence_of, why_shut_out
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


def _presence(status: Status) -> str:
    if status.get("admission"):
        return "Not admitted yet."
    if why := why_shut_out(status):
        return why
    presence = presence_of(status)
    if presence is None:
        return "Catching up."
    online = f"{len(presence.online)} of {len(presence.voters)} online."
    return online if status["org"] in presence.voters else f"{online} You are not a voting member."


def _peer_lines(status: Status, advice: str) -> list[str]:
    presence = presence_of(status)
    if presence is None or why_shut_out(status):
        return []
    heights = {peer["org"]: peer["height"] for peer in status["peers"] if peer["connected"]}
    lines = []
    if presence.missing:
        lines.append(f"Not connected to: {some_of(presence.missing)}. {advice}")
    if presence.lacks_quorum:
        lines.append(f"No quorum: approvals, votes and training need {presence.quorum} connected members.")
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
