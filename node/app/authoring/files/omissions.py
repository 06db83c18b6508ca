"""The finding for a setting that a proposal leaves out, because the network's protocol version lacks it."""

from node.base.messages import Message


def omitted(explanation: str) -> str:
    """`explanation` names the setting, and says how to get it."""
    return Message.finding("setting-needs-upgrade", "{explanation}", explanation=explanation)
