"""Studies and queries in every state."""

from node.analytics.spec.descriptive import Count, Histogram
from tests.tools.crawl.history.network import HOUR_MS, LENDER, OWNER, PURPOSE, RECIPIENT, ROWS, SUSPENDED, WHY, table
from tests.tools.study_cluster import Studies

PAIR = (OWNER, RECIPIENT)
UNLISTED = Histogram(column="age")
"""The studies don't list its kind, so it waits for people."""


async def begin_short_studies(network):
    """One will expire, and one will lose an owner by its suspension."""
    studies = network.ids["studies"] = Studies(network.cluster)
    await _started(studies, expires_ms=network.now_ms() + HOUR_MS)
    # Another table, because a study is exclusive among the members that query the same one.
    (network.cluster[OWNER].folder.root / "data/other.csv").write_text(table("other", range(500, 560)))
    await _proposed(studies, owners=(OWNER, SUSPENDED))
    await studies.approve(OWNER, "data/other.csv")
    await studies.approve(SUSPENDED, ROWS)


async def decide_studies(network):
    studies = network.ids["studies"]
    await _proposed(studies, analysts=(OWNER, LENDER))
    await network.do(network[RECIPIENT].studies.refuse((await _proposed(studies)).hex(), WHY))

    withdrawn = await _started(studies)
    await studies.ask(UNLISTED)
    await network.do(network[RECIPIENT].studies.withdraw(withdrawn.hex(), WHY))

    first = await _started(studies)
    network.assignments.append(("study", first.hex()))
    active = network.ids["study"] = await _started(studies, amends=first, quota=50)
    await _proposed(studies, amends=active, quota=60)


async def ask_queries(network):
    studies, study = network.ids["studies"], network.ids["study"]
    await studies.ended(await studies.ask(Count(), study))
    await studies.ask(UNLISTED, study)
    await network.do(network[RECIPIENT].stats.refuse((await studies.ask(UNLISTED, study)).hex(), WHY))
    await network.do(network[OWNER].stats.cancel((await studies.ask(UNLISTED, study)).hex()))
    await network[OWNER].stats.table1(["age", "sex"], by="disease", study=study.hex())
    await studies.ended(await studies.ask(Count(cohort="oldest"), study))


async def hold_query(network):
    """Of two queries that are held in their first sum, one fails because its study ends."""
    studies = network.ids["studies"]
    ended = await _started(studies)
    hold = studies.hold_sum(RECIPIENT)
    await studies.ask(Count(), ended)
    await hold.reached.wait()
    await network.do(network[RECIPIENT].studies.withdraw(ended.hex(), WHY))
    running = await studies.ask(Count(cohort="older"), network.ids["study"])
    await network.cluster.until(lambda: studies.read(OWNER, "query", query=running.hex())["state"] == "running")


async def _proposed(studies, **terms):
    cohorts = {"all": {}, "older": {"where": ("age >= 50",)}, "oldest": {"where": ("age >= 200",)}}
    return await studies.propose({"cohorts": cohorts}, **{"name": "队列", "purpose": PURPOSE, "owners": PAIR, **terms})


async def _started(studies, **terms):
    study = await _proposed(studies, **terms)
    for org in PAIR:
        await studies.approve(org, ROWS)
    return study
