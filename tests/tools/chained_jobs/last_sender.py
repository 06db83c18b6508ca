"""A member with modified software, which tries to choose a total or to give the others different ones."""

from dataclasses import replace

from node.core.averaging.chained.messages import Body, Opening, SealedTotal, Total, hash_of
from node.core.averaging.sum import Int32s
from tests.tools.chained_jobs.scenario import RESTARTS, Cheat


class LastSender:
    """Plays a `Cheat`. Its methods are called only for that member and sum.

    To restart, it withholds the sum's last message from its victims, reads the total, and crashes. It comes back with
    an empty log, and either `cancels` the total that it has read or `doubles` its words.
    """

    def __init__(self, cheat: Cheat) -> None:
        self.cheat = cheat
        self.has_struck = False
        self._total: Int32s | None = None

    def sends(self, peer: str, body: Body, pieces: list[bytes]) -> tuple[Body, list[bytes]] | None:
        """What it signs in place of a message. None withholds the message."""
        if peer not in self.cheat.victims:
            return body, pieces
        if self.cheat.action in RESTARTS:
            is_last = type(body) in (Total, Opening)
            return None if is_last and self._total is None else (body, pieces)
        if not isinstance(body, Total):
            return body, pieces
        self.has_struck = True
        # A short vector leaves some ranges empty.
        if isinstance(body, SealedTotal) and (self.cheat.action == "splits-commitment" or not pieces[0]):
            return replace(body, commitment=bytes(32)), pieces
        (piece,) = pieces
        piece = bytes([piece[0] ^ 1]) + piece[1:]
        return replace(body, pieces=(hash_of(piece),)), [piece]

    def restarts_after(self, total: Int32s) -> bool:
        """Read a total. Returns whether it now crashes."""
        if self.cheat.action not in RESTARTS or self._total is not None:
            return False
        self._total = total.copy()
        self.has_struck = True
        return True

    def words(self, own: Int32s) -> Int32s:
        """What it contributes in place of its own words."""
        if self._total is None:
            return own
        if self.cheat.action == "cancels":
            return own - self._total
        return own + own
