"""Who is online, and whether this member is still in the network. Both `status` and the dashboard say it from here."""

from dataclasses import dataclass

from node.base.messages import Message
from node.edge.rpc.shapes import Status


def refuses_certificate(failure: str | None) -> bool:
    """Whether gRPC's error says that the server does not accept the client's certificate.

    In TLS 1.3, the server then closes the connection after the client's handshake. A port forwarder in front of a
    stopped daemon closes it during the handshake.
    """
    return failure is not None and "Socket closed" in failure and "Handshake" not in failure


@dataclass(frozen=True, slots=True)
class Presence:
    """The voting members, as this one sees them."""

    voters: list[str]
    online: list[str]
    missing: list[str]
    """Those without a direct connection to this member. They may be online all the same."""
    quorum: int | None
    """None for a remote user, who doesn't get the state of consensus."""

    @property
    def lacks_quorum(self) -> bool:
        """Whether too few are connected to commit a block."""
        return self.quorum is not None and len(self.voters) - len(self.missing) < self.quorum


def presence_of(status: Status) -> Presence | None:
    """None while this member catches up, because the voters may have changed since."""
    voters = _voters(status)
    if not voters:
        return None
    connected = {status["org"], *(peer["org"] for peer in status["peers"] if peer["connected"])}
    # Two members that accept no connections reach each other only through a third.
    relayed = {peer["org"] for peer in status["peers"] if peer.get("linked_with")}
    consensus = status.get("agreement")
    return Presence(
        voters=voters,
        online=[org for org in voters if org in connected or org in relayed],
        missing=[org for org in voters if org not in connected],
        quorum=None if consensus is None else consensus["quorum"],
    )


def why_shut_out(status: Status) -> str | None:
    """Why no member accepts this one's connections, if that is so. The others may be working normally."""
    peers = status["peers"]
    if status.get("admission") or any(peer["connected"] for peer in peers):
        return None
    if status.get("standing") == "suspended":
        return Message.of("You are suspended. To return, ask a member for an invite. The members then vote again.")
    if status.get("standing") == "removed":
        return Message.of(
            "You have left the network, or were removed. To return, ask a member for an invite. "
            "The members then vote again."
        )
    # A member that was offline during the vote gets no block that would tell it.
    refusing = [peer for peer in peers if refuses_certificate(peer.get("failure"))]
    if 2 * len(refusing) > len(peers):
        return Message.of(
            "The other members refuse your connections. They may have suspended or removed you, or revoked your "
            "TLS key. Ask one of their operators."
        )
    return None


def _voters(status: Status) -> list[str]:
    if "agreement" not in status:
        # A remote user gets only the peers, which may include candidates.
        return [status["org"], *(peer["org"] for peer in status["peers"])]
    consensus = status["agreement"]
    if consensus is None or status.get("admission") or status.get("download"):
        return []
    if status["silent_because"] is not None and consensus["height"] <= status["height"]:
        return []
    return list(consensus["members"])
