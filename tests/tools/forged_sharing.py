"""An owner of two data sets among three members that forge the ledger."""

import os
import shutil
from contextlib import asynccontextmanager

from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.unconfirmed import confirmation, unconfirmed
from node.app.folder.settings import Settings, write_settings
from node.base.codec import encode
from node.core.permits import Kind, Name
from node.edge.rpc.actor import Actor, acting_as
from node.engine.transfer.requests import ChunksRequest, Fetching
from node.ledger.contracts import access, agreements, rules
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import WAIT_S, Cluster
from tests.tools.forgery import forging, refusal
from tests.tools.sharing import PURPOSE, add_rows, held_vault, say

DATA, PUBLIC = "west/patients", "west/public"
SHARING = ("access", "agreements", "privacy", "replicas", "rules", "sharing")
HOUR_MS = 3_600_000


def rule_set(condition, then=rules.Outcome.ALLOW):
    line = rules.Line(condition, then, "")
    return rules.RuleSet("door", ("patients",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, ""))


async def upgrade(cluster, org, *, has_trail=True):
    """Restart from a folder without a journal, as 0.5.0 leaves it."""
    await cluster.kill(org)
    folder = cluster[org].folder
    write_settings(folder.root, Settings(org=org, listen=cluster[org].listen))
    folder.permits.unlink()
    folder.format.write_text("lepton folder 1\n")
    if not has_trail:
        shutil.rmtree(folder.audit)
    await cluster.restart(org)


class Owner:
    def __init__(self, cluster, forger):
        self.cluster = cluster
        self.forger = forger
        self.west = cluster["west"]

    async def decide(self, contract, method, call, person="first"):
        """A call by one of the owner's people."""
        with acting_as(Actor(person, "api")):
            outcome = await self.west.up.backend.submit(contract, method, encode(call), WAIT_S)
        await self.cluster.until_height(outcome.height)
        return outcome

    async def request(self, org="north", data=DATA, operation=Operation.DOWNLOAD, agreement=None):
        return await say(self.cluster, org, "access", "request", access.Ask(data, PURPOSE, operation, agreement, ""))

    async def grant(self, *arguments, **options):
        request = await self.request(*arguments, **options)
        assert (await self.decide("access", "grant", access.Grant(request))).accepted
        return request

    def terms(self):
        expires_ms = self.cluster.clock.now().wall_ms + HOUR_MS
        return agreements.Terms("pact", ("north", "west"), (DATA,), (PURPOSE,), (Operation.DOWNLOAD,), expires_ms, "")

    async def planted_fetch(self, grant, org="north", data=DATA, version=1):
        fetch = os.urandom(32)
        await self.forger.write({f"access/fetch/{fetch.hex()}": Fetched(grant, version, org, data, 0)})
        return fetch

    async def refusal(self, grant, org="north", data=DATA, version=1):
        """Why the owner serves no chunk for a fetch that was planted under a grant."""
        fetch = await self.planted_fetch(grant, org, data, version)
        return await refusal(self.west, org, ChunksRequest(Fetching(fetch), 0, 1))

    async def is_declined(self, request, org="north", version=1):
        """Whether the owner has given a rule's grant no permit, has revoked it, and serves nothing under it."""
        await self.cluster.until(lambda: access.grant_refusal(self.west.up.store.state, request, time_ms=0))
        has_permit = self.west.up.journal.read().last(Name.of(Kind.GRANT, request)) is not None
        return not has_permit and "revoked" in await self.refusal(request, org, version=version)

    def shown(self):
        return Shown("west", self.west.up.store.state, self.west.up.journal.read(), held_vault(self.west).records)

    def unconfirmed(self):
        return [permit.name.kind for permit in unconfirmed(self.shown())]

    def confirm(self, kind):
        (permit,) = [permit for permit in unconfirmed(self.shown()) if permit.name.kind is kind]
        self.west.up.journal.append(*confirmation(self.shown(), permit))

    async def upgrade(self, *, has_trail=True):
        await upgrade(self.cluster, "west", has_trail=has_trail)

    async def restore(self, journal):
        await self.cluster.kill("west")
        self.west.folder.permits.write_bytes(journal)
        self.west.folder.votes.unlink()
        await self.cluster.restart("west")
        await self.cluster.until(lambda: self.west.up.backend.status()["paused_because"] is None, 4 * WAIT_S)


@asynccontextmanager
async def owner(folder, **options):
    async with Cluster(["east", "north", "south", "west"], **{"network": "memory", **options}) as cluster:
        for data in (DATA, PUBLIC):
            await add_rows(cluster, data, f"age,name\n40,{data}\n", folder)
        with forging(cluster, "east") as forger:
            yield Owner(cluster, forger)
