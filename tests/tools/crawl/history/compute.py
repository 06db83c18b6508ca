"""Tasks, an offer and leases."""

from node.ledger.contracts import resources
from tests.tools.crawl.history.network import HOUR_MS, LENDER, OWNER, PURPOSE, RECIPIENT, WAIT_S, WHY
from tests.tools.crawl.history.sharing import PATIENTS, grant_compute

WORKS = 'def run(item, data, config):\n    print("完成")\n    return 1\n'
FAILS = 'def run(item, data, config):\n    raise ValueError("出错")\n'
UNKNOWN = "def run(item, data, config):\n    return 2\n"
OFFER = 'cpu = 1\nmemory = "200 MB"\n'


async def run_tasks(network):
    owner = network[OWNER]
    for source in (WORKS, FAILS):
        task = await _run(network, OWNER, source, "split = 1")
        await network.cluster.until(lambda task=task: owner.tasks.end(task), WAIT_S)
        network.assignments.append(("task", task))

    # These wait for the lender, which has not allowed their program.
    await grant_compute(network, OWNER, f"{LENDER}/patients")
    on_lender = f'data = ["{LENDER}/patients"]'
    await network.do(owner.tasks.stop(await _run(network, OWNER, UNKNOWN, on_lender), WHY))
    await _run(network, OWNER, UNKNOWN, on_lender)

    # The owner holds this one's result for review.
    await grant_compute(network, RECIPIENT, PATIENTS)
    await owner.programs.allow(network.file("program.py", WORKS))
    await _run(network, RECIPIENT, WORKS, f'data = ["{PATIENTS}"]')
    await network.cluster.until(owner.tasks.waiting, WAIT_S)


async def lend(network):
    """The lender's only core is leased, so a second application waits."""
    offer = network[LENDER].resources.offer(network.file("offer.toml", OFFER), accept=["offer-without-sandbox"])
    await network.do(offer)
    await network.do(network[RECIPIENT].resources.lease("2 h", cpu=1, memory="100 MB", wait="1 min"))
    application = resources.Apply(resources.Amount(1, 100), HOUR_MS, HOUR_MS)
    await network.do(network.submit(OWNER, resources.NAME, "apply", application))


async def _run(network, org, source, items):
    network.file("program.py", source)
    task = network.file("task.toml", f'name = "计算"\nprogram = "program.py"\npurpose = "{PURPOSE}"\n{items}\n')
    return (await network.do(network[org].tasks.run(task))).id
