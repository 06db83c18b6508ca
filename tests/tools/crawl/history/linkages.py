"""Linkages in every state."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

from node.analytics.linkage.client import LinkageWorker
from node.app.daemon.linkages import agent
from node.app.daemon.linkages.data import LinkageData
from tests.tools.crawl.history.network import LENDER, OFFLINE, OWNER, RECIPIENT, SUSPENDED, WAIT_S, WHY
from tests.tools.linkage_members import inline_request

HELD, BROKEN = "held", "broken"
"""Storing a match with one of these names never ends, or fails."""


@contextmanager
def inline_linkages():
    """The workers' code runs in this process, with the faults of `HELD` and `BROKEN`."""
    store = LinkageData.store

    async def faulty_store(data, id_, terms, choices, matches):
        if choices.name == BROKEN:
            raise OSError("磁盘已满")
        if choices.name == HELD:
            await asyncio.Event().wait()
        return await store(data, id_, terms, choices, matches)

    with (
        patch.object(LinkageWorker, "request", inline_request),
        patch.object(LinkageData, "store", faulty_store),
        # Blocks and approvals wake the agent. Its polling would only check the held linkages again.
        patch.object(agent, "POLL_S", 30),
    ):
        yield


async def propose_to_suspended(network):
    await _proposed(network, OWNER, SUSPENDED)


async def end_linkages(network):
    owner = network[OWNER].linkages
    await _proposed(network, RECIPIENT, OWNER)
    await network.do(owner.refuse(await _proposed(network, LENDER, OWNER), WHY))
    await network.do(owner.stop(await _proposed(network, OWNER, LENDER), WHY))
    await _run(network, LENDER, "done", "matched")


async def hold_linkages(network):
    await _run(network, LENDER, "exhausted", "few", ids_max=10)
    await _run(network, LENDER, "failed", BROKEN)
    # Its partner will be offline, so the owner will wait for it.
    network.ids["linkage"] = await _run(network, OFFLINE, "exhausted", "late", ids_max=10)
    await _run(network, LENDER, "running", HELD)


async def await_offline_partner(network):
    await _until(network, network.ids["linkage"], "waiting")


async def _proposed(network, org, partner, purpose="count", **options):
    terms = {"id_columns": ["nid"], "partner": partner, "purpose": purpose, "description": "核对患者"}
    return (await network.do(network[org].linkages.propose("patients", **terms, **options))).id


async def _run(network, partner, state, name, ids_max=100):
    """Match the partner's patients with the owner's, until the owner shows this state."""
    options = {"name": name, "columns": ["age"], "ids_max": ids_max}
    linkage = await _proposed(network, partner, OWNER, "match", **options)
    await network.do(network[OWNER].linkages.approve(linkage, "patients", id_columns=["nid"], **options))
    await _until(network, linkage, state)
    return linkage


async def _until(network, linkage, state):
    def shown():
        return network.backend(OWNER).read("linkage", {"linkage": linkage})["state"]

    await network.cluster.until(lambda: shown() == state, WAIT_S)
