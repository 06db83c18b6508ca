"""A bank and an insurer that link their customers, with a tap on everything that members serve."""

import asyncio
from contextlib import aclosing, asynccontextmanager, nullcontext
from unittest.mock import patch

from pyarrow import parquet

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.errors import LinkageError
from node.analytics.linkage.process import Worker
from node.app.consent.datasets.linkage_results import LinkageResults
from node.app.daemon.linkages.channel import MessageRequest, StatusRequest
from node.base.codec import decode
from node.base.ports import BulkRefused
from node.edge.storage import FileSealer
from node.engine.exchange import Server
from node.engine.exchange.requests import Ask
from node.tables import TableError
from node.testing.cluster import WAIT_S, Cluster
from tests.tools.sharing import add_rows, held_vault

BANK, INSURER, RELAY = "bank", "insurer", "relay"
PERSONS = {BANK: range(30), INSURER: range(18, 60)}
SHARED = range(18, 30)
REQUESTS = {kind.TAG: kind for kind in (StatusRequest, MessageRequest)}


def id_of(person):
    return f"NID-{person * 7919 + 104_729:09}"


def table(org):
    """Both members have a column with the person's number, from which a test can tell whose row it is."""
    return f"nid,{org}\n" + "".join(f"{id_of(person)},{person}\n" for person in PERSONS[org])


class Linkers:
    def __init__(self, cluster):
        self.cluster = cluster
        self.traffic = []
        """Each linkage request that was answered, as the server, its `Ask` and the response."""
        self.holds = lambda server, request: False
        """Whether a member refuses a request, as if it were lost."""
        self.tamper = lambda server, ask, response: response

    def options(self, org, purpose="match", **changes):
        options = {"data_set": f"{org}/customers", "id_columns": ["nid"], "ids_max": 1_000}
        if purpose == "match":
            options |= {"name": "matched", "columns": [org]}
        if purpose == "deduplicate" and org == BANK:
            options |= {"name": "own"}
        return options | changes

    async def propose(self, purpose="match", **changes):
        proposal = {"partner": INSURER, "purpose": purpose, "fields": [{"label": "national id", "kind": "text"}]}
        outcome = await self.cluster[BANK].up.backend.linkages.propose(proposal, self.options(BANK, purpose, **changes))
        await self.cluster.until_height(self.cluster[BANK].height)
        return outcome.transaction

    async def approve(self, org, id_, **changes):
        options = self.options(org, self.show(org, id_)["purpose"], **changes)
        return await self.cluster[org].up.backend.linkages.approve(id_, options)

    async def start(self, purpose="match", **changes):
        id_ = await self.propose(purpose, **changes)
        assert (await self.approve(INSURER, id_, **changes)).accepted
        return id_

    def show(self, org, id_):
        return self.cluster[org].up.backend.read("linkage", {"linkage": id_.hex()})

    def tested(self, org, id_):
        return self.show(org, id_)["permit"]["ids_tested"]

    def stored_result(self, org, id_):
        member = self.cluster[org]
        return LinkageResults(member.folder, FileSealer(*member.keys.data)).result(id_)

    async def until(self, id_, state, orgs=(BANK, INSURER)):
        try:
            await self.cluster.until(lambda: all(self.show(org, id_)["state"] == state for org in orgs), 4 * WAIT_S)
        except TimeoutError as error:
            raise AssertionError([self.show(org, id_) for org in orgs]) from error

    async def midway(self, id_):
        """Wait until both have charged an attempt. The caller holds back the messages."""
        await self.cluster.until(lambda: self.tested(BANK, id_) and self.tested(INSURER, id_), 4 * WAIT_S)

    def hold_messages(self):
        self.holds = lambda server, request: isinstance(request, MessageRequest)

    def release(self):
        self.holds = lambda server, request: False

    async def crash(self, org):
        await self.cluster.kill(org)
        self.release()
        await self.cluster.restart(org)

    def keys(self, org, name="matched"):
        """Each person's common key. The data set must have only one version."""
        vault = held_vault(self.cluster[org])
        (version,) = vault.records.versions(name)
        with vault.open(version) as file:
            columns = parquet.read_table(file).to_pydict()
        assert columns.keys() == {"linkage_key", org}
        return dict(zip(columns[org], columns["linkage_key"], strict=True))

    def assert_matched(self, name="matched"):
        keys = self.keys(BANK, name)
        assert keys == self.keys(INSURER, name)
        assert (sorted(keys), len(set(keys.values()))) == (list(SHARED), len(SHARED))


async def inline_request(client, request, parts, reply_type):
    worker = vars(client).setdefault("inline", Worker())
    try:
        reply, body = worker.handle(request.model_dump(mode="json"), parts)
    except TableError as error:
        raise LinkageError(str(error)) from error
    return reply, list(body)


@asynccontextmanager
async def linkers(folder, others=(RELAY, "vote"), *, has_processes=False, **options):
    """By default the workers' code runs in this process, because each linkage would start four."""
    workers = nullcontext() if has_processes else patch.object(LinkageWorker, "request", inline_request)
    cluster = Cluster([BANK, INSURER, *others], network="memory", **options)
    net = Linkers(cluster)
    serve = Server.serve

    async def tapped(server, peer, encoded):
        ask = decode(Ask, encoded)
        kind = REQUESTS.get(ask.kind)
        if kind is not None and net.holds(server._org, decode(kind, ask.body)):
            await asyncio.sleep(0.05)
            raise BulkRefused("held back")
        async with aclosing(serve(server, peer, encoded)) as chunks:
            async for chunk in chunks:
                if kind is not None:
                    net.traffic.append((server._org, ask, bytes(chunk)))
                yield chunk if kind is None else net.tamper(server._org, ask, bytes(chunk))

    with patch.object(Server, "serve", tapped), workers:
        async with cluster:
            for org in PERSONS:
                await add_rows(cluster, f"{org}/customers", table(org), folder)
            yield net
