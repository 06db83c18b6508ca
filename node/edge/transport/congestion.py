"""Limits the bulk data in flight to what the link delivers in about a second.

TCP's congestion control ends at a proxy or relay, which may accept megabytes at once and pass them on slowly. Pings,
requests and all other responses would wait behind them. So the receiver acknowledges what has arrived end to end.
"""

from math import expm1

from node.edge.transport.errors import ProtocolViolation
from node.edge.transport.limits import ACK_BYTES, IN_FLIGHT_BYTES_MIN, IN_FLIGHT_S

_ELAPSED_S_MIN = 1e-6
"""Two acknowledgements may arrive within one tick of the clock."""


class CongestionWindow:
    """The sender's account of one connection. Times are in seconds."""

    def __init__(self) -> None:
        self._in_flight = 0
        self._bytes_per_s = 0.0
        """The exponential moving average of the delivery rate, with the time constant `IN_FLIGHT_S`.

        Only time spent waiting for an acknowledgement counts, so the estimate survives the pauses between rounds.
        """
        self._waiting_since_s = 0.0

    @property
    def is_open(self) -> bool:
        """Whether another frame may be sent."""
        return self._in_flight < max(IN_FLIGHT_BYTES_MIN, self._bytes_per_s * IN_FLIGHT_S)

    @property
    def s_per_byte(self) -> float:
        """The estimated time to deliver one byte. A new link is assumed to be slow."""
        return 1 / max(self._bytes_per_s, 1)

    def sent(self, size: int, now_s: float) -> None:
        """Record that `size` bytes were written."""
        if self._in_flight < ACK_BYTES:
            self._waiting_since_s = now_s
        self._in_flight += size

    def acknowledged(self, size: int, now_s: float) -> None:
        """Record that `size` more bytes have arrived. Raises `ProtocolViolation`."""
        if size > self._in_flight:
            raise ProtocolViolation("acknowledgement exceeds the bytes sent")
        self._in_flight -= size
        elapsed_s = max(now_s - self._waiting_since_s, _ELAPSED_S_MIN)
        weight = -expm1(-elapsed_s / IN_FLIGHT_S)
        self._bytes_per_s += weight * (size / elapsed_s - self._bytes_per_s)
        self._waiting_since_s = now_s
