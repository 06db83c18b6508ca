"""A bank that scores its applicants with an insurer's column, under an agreement."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from node.api import Member
from node.ledger.contracts import agreements
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import WAIT_S
from tests.members.test_linked_data import cells
from tests.members.test_opt_out import owner
from tests.tools.linkage_members import BANK, INSURER, RELAY, Linkers, id_of, linkers
from tests.tools.sharing import PURPOSE, add_rows, fetched, say

MATCHED = f"{INSURER}/matched"
PROPOSAL = {"id_columns": ["nid"], "partner": INSURER, "purpose": "match", "columns": [BANK], "name": "keys"}


def rows_of(org, persons, offset=0):
    return f"nid,{org}\n" + "".join(f"{id_of(person)},{person + offset}\n" for person in persons)


@dataclass
class Monthly:
    net: Linkers
    bank: Member
    insurer: Member
    folder: Path
    notes: list
    agreement: bytes = b""

    async def add(self, org, persons, offset=0):
        await add_rows(self.net.cluster, f"{org}/customers", rows_of(org, persons, offset), self.folder)

    async def propose(self, **changes):
        outcome = await self.bank.linkages.propose("customers", **PROPOSAL | changes)
        await self.net.cluster.until_height(self.net.cluster[BANK].height)
        return outcome.transaction

    async def approve(self, id_, **options):
        return await self.insurer.linkages.approve(id_.hex(), "customers", columns=[INSURER], name="matched", **options)

    async def approve_repeats(self, id_, ids_max=1_000):
        return await self.approve(id_, ids_max=ids_max, repeat_under=self.agreement.hex()[:12])

    async def sign(self):
        await say(self.net.cluster, INSURER, agreements.NAME, "sign", agreements.Sign(self.agreement))

    async def join(self):
        """Share the insurer's match, and join it to all of the bank's customers."""
        request = await self.bank.requests.ask(MATCHED, purpose=PURPOSE, operation="download")
        await self.net.cluster.until_height(self.net.cluster[BANK].height)
        await self.insurer.requests.grant(request.id)
        await self.net.cluster.until_height(self.net.cluster[INSURER].height)
        await fetched(self.net.cluster[BANK], MATCHED)
        await self.bank.data.join("keys", MATCHED, on="linkage_key", name="both")
        await self.bank.data.join("customers", "both", on=BANK, how="left", name="all")

    def joined(self):
        """The insurer's value for each of the bank's customers."""
        bank = self.net.cluster[BANK]
        values = [int(value) if value else None for value in cells(bank, "all", INSURER)]
        return dict(zip(map(int, cells(bank, "all", BANK)), values, strict=True))

    async def deferral(self, id_):
        """Why the insurer's daemon has left a linkage to its people."""
        await self.net.cluster.until(lambda: "did not approve" in self.net.show(INSURER, id_)["reason"], WAIT_S)
        assert self.net.show(INSURER, id_)["permit"] is None
        return self.net.show(INSURER, id_)["reason"]

    async def repeat_permit(self):
        (permit,) = (one for one in await self.insurer.permits.list(all=True) if one["kind"] == "repeat")
        return permit


@asynccontextmanager
async def monthly(folder, others=(RELAY,), **options):
    """The bank has drafted the agreement, and nothing is linked yet."""
    notes = []
    async with (
        linkers(folder, others, **options) as net,
        owner(net.cluster[BANK], say=notes.append) as bank,
        owner(net.cluster[INSURER]) as insurer,
    ):
        scene = Monthly(net, bank, insurer, folder, notes)
        if "settings" not in options:
            scene.agreement = await say(net.cluster, BANK, agreements.NAME, "draft", agreement_terms())
        yield scene


def agreement_terms(data=MATCHED):
    operations = (Operation.TRAIN, Operation.DOWNLOAD)
    return agreements.Terms("Scoring", (BANK, INSURER), (data,), (PURPOSE,), operations, 4_000_000_000_000, "")
