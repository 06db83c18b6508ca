"""Who is served, and when: the ledger's word, and only while it can be known."""

from functools import partial
from typing import Any, cast

import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused, Clock, Transport
from node.base.types import Instant, OrgId
from node.edge.storage import write_atomically
from node.edge.vault import Copies, Vault
from node.engine import exchange
from node.engine.exchange.requests import ask_for
from node.engine.transfer.library import Library
from node.engine.transfer.requests import DigestsRequest, Keeping
from node.engine.transfer.sealing import Sealing
from node.engine.transfer.serving import Server
from node.ledger.contracts.replicas import Replicate
from node.ledger.contracts.sharing import Description, Register
from tests.tools.society import Society

ADA, BOB, CID = map(OrgId, ("ada", "bob", "cid"))


class At:
    """A clock that stands."""

    def __init__(self, wall_ms: int) -> None:
        self._wall_ms = wall_ms

    def now(self) -> Instant:
        return Instant(0, self._wall_ms)


async def test_who_was_away_serves_nobody_before_it_knows_what_was_revoked_meanwhile(tmp_path):
    """Whoever was removed yesterday asks the member that comes back today, and is on its ledger still."""
    society = Society(["ada", "bob", "cid"])
    said = Description("csv", "", "", plain_bytes=1, chunks=1, columns=())
    society.call("ada", "register", Register("rows", bytes(32), said), contract="sharing")
    society.call("ada", "replicate", Replicate("ada/rows", 1, BOB), contract="replicas")
    copies = Copies(tmp_path, partial(write_atomically, mode=0o600))
    library = Library(CID, lambda: cast(Vault, None), copies)
    nobody, request = cast(Any, None), encode(ask_for(DigestsRequest(Keeping("ada/rows", 1))))

    async def refusal(age_ms: int, *, behind: bool) -> str:
        clock = cast(Clock, At(society.time_ms + age_ms))
        sealing, transport = cast(Sealing, nobody), cast(Transport, nobody)
        rules = Server(CID, society.state, clock, library, copies, sealing, lambda org: None, lambda: behind)
        server = exchange.Server(CID, transport, lambda org: None)
        server.register(rules.served())
        with pytest.raises(BulkRefused) as refused:
            [piece async for piece in server.serve(BOB, request)]
        return str(refused.value)

    day_ms = 24 * 3_600_000
    assert "was offline" in await refusal(day_ms, behind=True)
    # Where the network stands still, or somebody a block ahead, all goes on.
    for age_ms, behind in ((day_ms, False), (1_000, True)):
        assert "does not hold version 1" in await refusal(age_ms, behind=behind)
