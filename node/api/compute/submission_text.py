"""Finds and describes a waiting task of a remote user. The small client loads this too."""

from node.api.errors import InvalidArgument
from node.base.messages import Message
from node.edge.rpc.compute_shapes import Submission


def find_submission(waiting: list[Submission], prefix: str) -> Submission:
    """Raises `InvalidArgument` unless exactly one id begins with the prefix."""
    matches = [submission for submission in waiting if prefix and submission["id"].startswith(prefix.lower())]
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
        ("data", ", ".join(submission["data"])),
        ("purpose", submission["purpose"]),
        ("config", submission["config"]),
        ("files", ", ".join(submission["files"])),
    ]
    return [(label, text) for label, text in rows if text]
