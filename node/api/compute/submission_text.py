"""Finds and describes a waiting task of a remote user. The small client loads this too."""

from collections.abc import Iterable

from node.api.errors import InvalidArgument
from node.base.messages import Message
from node.edge.rpc.compute_shapes import Submission


def find_submission(waiting: list[Submission], prefix: str) -> Submission:
    """Raises `InvalidArgument` unless exactly one id begins with the prefix."""
    by_id = {submission["id"]: submission for submission in waiting}
    return by_id[find_id(by_id, prefix)]


def find_id(ids: Iterable[str], prefix: str) -> str:
    """Like `find_submission`, for the ids alone."""
    matches = [id_ for id_ in ids if prefix and id_.startswith(prefix.lower())]
    if len(matches) != 1:
        raise InvalidArgument(
            Message.of(
                "{count} waiting tasks begin with {prefix!r}; to list them: {lepton task approve}",
                count=len(matches),
                prefix=prefix,
            )
        )
    return matches[0]


def submission_rows(submission: Submission) -> list[tuple[str, str]]:
    """What an approver reads besides the source, as labels and texts."""
    rows = [
        ("user", submission["user"]),
        ("program", submission["program"]),
        ("data", ", ".join(_with_version(submission, data) for data in submission["data"])),
        ("purpose", submission["purpose"]),
        ("config", submission["config"]),
        ("files", ", ".join(submission["files"])),
    ]
    return [(label, text) for label, text in rows if text]


def unread_files(submission: Submission) -> list[str]:
    """The uploads of a task on this member's data whose text an approver doesn't get."""
    return [name for name in submission["files"] if submission["own_data"] and name not in submission["texts"]]


def _with_version(submission: Submission, data: str) -> str:
    number = submission["versions"].get(data)
    return data if number is None else f"{data} (version {number})"
