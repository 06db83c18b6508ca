"""The comment that an approver can add to any decision."""

from contextlib import AbstractContextManager

from node.api.errors import InvalidArgument
from node.base.messages import Message
from node.base.text import is_text
from node.edge.rpc.remarks import COMMENT_CHARACTERS_MAX, Remarks, remarking


def commenting(comment: str, *, confirms: str = "") -> AbstractContextManager[None]:
    """Send a local comment with the approvals in this block. Raises `InvalidArgument`."""
    comment = comment.replace("\r\n", "\n").strip()
    if not is_text(comment, COMMENT_CHARACTERS_MAX, lines=True) or comment != comment.encode(errors="replace").decode():
        raise InvalidArgument(
            Message.of(
                "a comment has at most {count:,} characters, and no control characters", count=COMMENT_CHARACTERS_MAX
            )
        )
    return remarking(Remarks(comment, confirms))
