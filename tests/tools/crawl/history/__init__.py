"""One in-process network whose history has every state of every kind of record.

Its users write Chinese or single words, so that any English sentence on a Chinese page is Lepton's own.
"""

import time
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import patch

from structlog.testing import capture_logs

from node.base.types import Parameters
from node.testing.cluster import Cluster
from tests.tools.crawl.history import compute, jobs, linkages, membership, sharing, studies
from tests.tools.crawl.history.network import FOUNDERS, MOTION_MS, PAST_MS, Network
from tests.tools.inline_workers import inline_training

SETTINGS = {"learning": {"unconfined": True}, "tasks": {"review": True}}
STEPS = (
    membership.remove,
    sharing.add_data,
    # What must have expired or be blocked later.
    sharing.begin_short_access,
    studies.begin_short_studies,
    linkages.propose_to_suspended,
    membership.suspend,
    membership.open_motions,
    # What has ended, or waits for a person.
    sharing.decide_requests,
    sharing.draft_agreements,
    sharing.deploy_rules,
    compute.run_tasks,
    compute.lend,
    jobs.finish_jobs,
    jobs.leave_jobs_unstarted,
    studies.decide_studies,
    studies.ask_queries,
    linkages.end_linkages,
    # What is held while it runs, and so would block later work.
    linkages.hold_linkages,
    jobs.hold_jobs,
    studies.hold_query,
    sharing.derive_data,
    membership.go_offline,
    linkages.await_offline_partner,
)


@asynccontextmanager
async def network_with_history(scratch):
    """Yields the `Network`. It is faster with the fixtures `inline_statistics` and `forked_programs`."""
    cluster = _founded_earlier()
    async with AsyncExitStack() as stack:
        # Rendering the log would take longer than the pages do.
        stack.enter_context(capture_logs())
        stack.enter_context(inline_training())
        stack.enter_context(linkages.inline_linkages())
        await stack.enter_async_context(cluster)
        network = Network(cluster, scratch)
        await network.connect(stack)
        for step in STEPS:
            await step(network)
        yield network


def _founded_earlier():
    """Clients use the machine's clock. So the history starts in the past, and `open_motions` brings it to today."""
    with patch("time.time_ns", return_value=time.time_ns() - PAST_MS * 1_000_000):
        cluster = Cluster(FOUNDERS, network="memory", parameters=Parameters(motion_ms=MOTION_MS), settings=SETTINGS)
    cluster.clock.ahead_ms = -PAST_MS
    return cluster
