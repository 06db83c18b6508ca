"""Says what a motion proposes, for `lepton network motions`, the inbox and the dashboard."""

from node.base.messages import Message
from node.edge.rpc.shapes import Motion


def motion_text(motion: Motion) -> str:
    """Such as "suspend east"."""
    org, about = motion["org"], motion["about"]
    match motion["kind"]:
        case "admit":
            return Message.of("admit {org}", org=org)
        case "suspend":
            return Message.of("suspend {org}", org=org)
        case "remove":
            return Message.of("remove {org}", org=org)
        case "revoke":
            return Message.of("revoke a key of {org}", org=org)
        case "replace":
            return Message.of("replace the keys of {org}", org=org)
        case "adopt":
            return Message.of("adopt CEL {version}", version=about["cel_version"])
        case _:
            return Message.of("upgrade to protocol version {version}", version=about["protocol"])


def motion_key(motion: Motion) -> str | None:
    """The key that a motion admits or revokes. Anyone can create a card with another organisation's name."""
    about = motion["about"]
    key: str | None = about["card"]["organisation_key"] if "card" in about else about.get("key")
    return key
