"""The members of the crawled network, and the calls that its history is made of."""

import random

from node.base.codec import encode

OWNER, RECIPIENT, LENDER, OFFLINE, SUSPENDED, REMOVED = FOUNDERS = ("m1", "m2", "m3", "m4", "m5", "m6")
PURPOSE, WHY = "研究", "不再需要"
ROWS = "data/rows.csv"
"""The table in each member's folder."""
HOUR_MS = 3_600_000
WAIT_S = 120
MOTION_MS = 4 * HOUR_MS
PAST_MS = MOTION_MS + HOUR_MS
"""How long ago the network was founded."""


def table(org, persons=range(150)):
    """A CSV text that suits every job, study and linkage of the history."""
    chance = random.Random(org)
    lines = ["nid,age,score,sex,disease"]
    for person in persons:
        age = chance.randint(20, 80)
        disease = int(age + chance.gauss(0, 10) > 50)
        lines.append(f"P{person:05},{age},{chance.gauss(0, 1):.3f},{'FM'[person % 2]},{disease}")
    return "\n".join(lines) + "\n"


class Network:
    """`network[org]` is a member's client."""

    def __init__(self, cluster, scratch):
        self.cluster = cluster
        self.scratch = scratch
        self.assignments = []
        """The kind and id of each record that an analyst is assigned to."""
        self.continuations = set()
        self.ids = {}
        """The records that a later step needs, by name."""
        self._clients = {}

    def __getitem__(self, org):
        return self._clients[org]

    async def connect(self, stack):
        """Give each member the files of a real folder, and a client that confirms everything."""
        for member in self.cluster.running:
            member.write_keys()
            self.cluster.write_genesis(member.org)
            rows = member.folder.root / ROWS
            rows.parent.mkdir(exist_ok=True)
            rows.write_text(table(member.org))
            client = member.connect(confirm=lambda _question: None, say=lambda _note: None)
            self._clients[member.org] = await stack.enter_async_context(client)

    def file(self, name, text):
        """Write a user's file."""
        path = self.scratch / name
        path.write_text(text, "utf-8")
        return path

    def now_ms(self):
        return self.cluster.clock.now().wall_ms

    def backend(self, org):
        return self.cluster[org].up.backend

    async def settle(self):
        """Wait until every running member has the latest block."""
        await self.cluster.until_height(max(member.height for member in self.cluster.running))

    async def do(self, call):
        """Await a client's call, and then its block at every member."""
        result = await call
        await self.settle()
        return result

    async def submit(self, org, contract, method, call):
        """Submit a transaction that must be accepted, without a client's checks."""
        record = await self.cluster[org].submit(contract, method, encode(call))
        assert record.receipt.accepted, record.receipt.reason
        return record.receipt.transaction
