"""A second, small network, whose members require two approvers. It has what the main history's settings preclude."""

import json
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import patch

import pytest
from structlog.testing import capture_logs

from node.api import InvalidArgument
from node.api.compute import submitting
from node.base.ml.accounting import cost_of
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.contracts.studies import PrivacyLimit
from node.testing.cluster import Cluster
from tests.tools.crawl.history.compute import UNKNOWN
from tests.tools.crawl.history.jobs import NEURAL, PAIR
from tests.tools.crawl.history.network import OWNER, PURPOSE, RECIPIENT, Network, table
from tests.tools.crawl.history.sharing import PATIENTS, RULE, next_year
from tests.tools.study_cluster import Studies

SETTINGS = {"approvals": {"people": 2}}
FIRST, SECOND = Actor("ana", "dashboard", is_admin=True), Actor("ben", "dashboard", is_admin=True)
EPSILON = 4.0
PRIVATE_PLAN = {
    "disclosure": "private",
    "epsilon": EPSILON,
    "columns": {"age": {"kind": "numeric", "range": (18.0, 100.0)}},
    "cohorts": {"all": {}},
}


@asynccontextmanager
async def protected_network(scratch):
    """Yields the `Network`."""
    async with AsyncExitStack() as stack:
        stack.enter_context(capture_logs())
        cluster = await stack.enter_async_context(Cluster(PAIR, network="memory", settings=SETTINGS))
        network = Network(cluster, scratch)
        await network.connect(stack)
        for step in (_add_data, _replicate, _propose_private_work, _await_decisions, _submit_task, _opt_out):
            await step(network)
        yield network


async def _by_two(network, org, call):
    with acting_as(FIRST):
        await call
    (first,) = await network[org].approvals.list()
    with acting_as(SECOND):
        await network.do(network[org].approvals.confirm(first["id"]))


async def _add_data(network):
    for org in PAIR:
        file = network.file("patients.csv", table(org, range(20)))
        await network.do(network[org].data.add(file, "patients", label="病历", purpose=PURPOSE))
    file = network.file("visits.csv", table("visits", range(200, 230)))
    await network.do(network[OWNER].data.add(file, "visits", label="病历", purpose=PURPOSE))


async def _replicate(network):
    for org in PAIR:
        await network.do(network[org].resources.offer(network.file("offer.toml", 'storage = "1 GB"\n')))
    for org, holder in (PAIR, PAIR[::-1]):
        await network.do(network[org].sharing.replicate("patients", holder))


async def _propose_private_work(network):
    """Also a guarded study, which needs no privacy budget."""
    columns = [{**column, "range": [-100, 100]} for column in NEURAL["columns"]]
    job = {"name": "预测", "purpose": PURPOSE, "rounds": 2, "privacy": {"epsilon": EPSILON}}
    job["recipe"] = {
        **NEURAL,
        "columns": columns,
        "label": {"kind": "categorical", "name": "disease", "categories": ["0", "1"]},
    }
    file = network.file("job.json", json.dumps(job))
    await network.do(network[RECIPIENT].jobs.propose(file))
    await network.do(network[OWNER].jobs.withdraw((await network.do(network[OWNER].jobs.propose(file))).id))

    studies, limit = Studies(network.cluster), PrivacyLimit(cost_of(EPSILON), None)
    terms = {"name": "队列", "purpose": PURPOSE, "owners": PAIR, "kinds": ("count",)}
    await studies.propose(PRIVATE_PLAN, limit, **terms)
    studies.analyst = RECIPIENT
    network.ids["study"] = (await studies.propose(**terms)).hex()
    await network.settle()


async def _await_decisions(network):
    owner, recipient = network[OWNER], network[RECIPIENT]
    rule = network.file("rule.toml", RULE.format(name="limited", data="patients").replace('"allow"', '"ask"'))
    await _by_two(network, OWNER, owner.contracts.deploy(rule))
    for operation in ("train", "compute"):
        request = await network.do(
            recipient.requests.ask(PATIENTS, purpose=PURPOSE, operation=operation, words="请批准")
        )
    with acting_as(FIRST):
        await owner.requests.grant(request.id)
    terms = {"data": [f"{RECIPIENT}/patients"], "purposes": [PURPOSE], "operations": ["train"], "until": next_year()}
    await _by_two(network, RECIPIENT, recipient.agreements.draft("协议", parties=[OWNER], recipients=[OWNER], **terms))
    terms = {"id_columns": ["nid"], "partner": OWNER, "purpose": "count", "description": "核对患者"}
    await _by_two(network, RECIPIENT, recipient.linkages.propose("patients", **terms))
    (linkage,) = await owner.linkages.list()
    network.ids["linkage"] = linkage["id"]


async def _submit_task(network):
    file = network.file(
        "task.toml", f'name = "计算"\nprogram = "program.py"\npurpose = "{PURPOSE}"\ndata = ["{PATIENTS}"]\n'
    )

    async def has_sandbox(_session):
        """The task never runs."""

    with (
        patch.object(submitting, "require_sandbox", has_sandbox),
        acting_as(Actor("eve", "api")),
        pytest.raises(InvalidArgument, match="the task has not started"),
    ):
        await network[OWNER].tasks.run_uploaded(file, UNKNOWN)


async def _opt_out(network):
    await network.do(network[OWNER].data.exclude("visits", column="nid", ids=["P00203"]))
