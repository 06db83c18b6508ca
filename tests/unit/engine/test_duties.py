"""What a member submits without being asked."""

import asyncio
from collections.abc import Hashable
from contextlib import asynccontextmanager

import pytest

from node.base.codec import encode
from node.base.ports import Silence, Writes
from node.base.types import Digest, Height, OrgId
from node.engine.duties import WAITING_MAX, Duties, candidate_since
from node.ledger.contracts.membership import Admit, Recovered, Remove
from tests.tools.society import Society

EVE = OrgId("eve")


class Desk:
    """The duties of eve, and what it told."""

    def __init__(self, society: Society, silence: Silence | None = None) -> None:
        self.society = society
        self.is_behind = False
        self.connected = {"ada", "bob", "cid", "dot"}
        self.online = set()
        self.told: list[tuple[str, bytes, Hashable]] = []
        self.duties = Duties(
            EVE,
            society.state,
            self.tell,
            silence=lambda: silence,
            head=self.head,
            is_behind=lambda: self.is_behind,
            connected=lambda: self.connected,
            is_online=lambda org: org in self.online,
        )

    def head(self) -> tuple[Height, Digest]:
        root = self.society.root()
        return root.height, root.state_root

    async def tell(self, contract: str, method: str, payload: bytes, about: Hashable = None) -> None:
        self.told.append((f"{contract}.{method}", payload, about))

    @asynccontextmanager
    async def at_work(self):
        running = asyncio.create_task(self.duties.run())
        await turns()
        try:
            yield
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    async def look(self) -> list[str]:
        """What one block makes it tell."""
        self.told.clear()
        self.duties.on_block(self.society.height, None)
        await turns()
        return [name for name, _, _ in self.told]


async def turns() -> None:
    """Let the others run until none of them has anything left to do."""
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.fixture
def society() -> Society:
    """Four members; eve is a candidate."""
    made = Society(["ada", "bob", "cid", "dot"])
    made.pass_motion(Admit(made.card("eve")))
    return made


async def test_a_candidate_tells_that_it_is_ready_once_it_has_caught_up_until_the_ledger_shows_it(society: Society):
    desk = Desk(society)
    desk.is_behind = True
    async with desk.at_work():
        assert await desk.look() == []

        desk.is_behind = False
        assert await desk.look() == ["membership.ready"]
        assert await desk.look() == ["membership.ready"]

        assert society.call("eve", "ready", society.root()).accepted
        assert await desk.look() == []


async def test_candidate_waits_if_it_would_lack_a_quorum_beside_another_candidate():
    society = Society(["ada"])
    for org in ("eve", "fay"):
        society.pass_motion(Admit(society.card(org)))
    desk = Desk(society)
    desk.connected = {"ada"}
    desk.online = {"fay"}
    async with desk.at_work():
        assert await desk.look() == []

        desk.online = set()
        assert await desk.look() == ["membership.ready"]

        desk.online = {"fay"}
        desk.connected = {"ada", "fay"}
        assert await desk.look() == ["membership.ready"]


async def test_each_admission_is_a_matter_of_its_own(society: Society):
    first = candidate_since(society.state, EVE)
    society.pass_motion(Remove(EVE))
    assert candidate_since(society.state, EVE) is None
    society.pass_motion(Admit(society.card("eve")))

    again = candidate_since(society.state, EVE)

    assert first is not None
    assert again is not None
    assert again > first
    assert candidate_since(society.state, OrgId("ada")) is None
    assert candidate_since(society.state, OrgId("zed")) is None


async def test_a_recovery_is_told_until_the_ledger_has_it(society: Society):
    society.pass_motion(Remove(EVE))
    desk = Desk(society, Silence(Height(8), recovered_at=Height(7)))
    async with desk.at_work():
        assert await desk.look() == ["membership.recovered"]
        assert desk.told[0][1] == encode(Recovered(Height(7)))

        society.state.apply(Writes(((b"membership/recovered/eve/%020d" % 7, b"\x01"),), ()))
        assert await desk.look() == []


@pytest.mark.parametrize("silence", [None, Silence(), Silence(Height(40))])
async def test_where_no_operator_spoke_nothing_is_told(silence):
    desk = Desk(Society(["ada", "bob"]), silence)
    async with desk.at_work():
        assert await desk.look() == []


async def test_what_waits_is_told_once_and_bounded():
    desk = Desk(Society(["ada", "bob"]))
    for height in range(WAITING_MAX + 5):
        desk.duties.owe("evidence", "report", Recovered(Height(height)))
    async with desk.at_work():
        assert [payload for _, payload, _ in desk.told] == [
            encode(Recovered(Height(height))) for height in range(5, WAITING_MAX + 5)
        ]
        assert await desk.look() == []


async def test_a_candidate_is_not_ready_until_it_is_linked_to_a_quorum(society: Society):
    desk = Desk(society)
    desk.connected = {"ada", "bob", "another-candidate"}
    async with desk.at_work():
        assert await desk.look() == []

        desk.connected.add("cid")

        assert await desk.look() == ["membership.ready"]
