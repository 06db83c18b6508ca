"""Runs the crawls of several visitors on one network."""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from tests.tools.crawl.crawler import Crawler
from tests.tools.crawl.dashboards import dashboard_of
from tests.tools.crawl.equivalence import Equivalence
from tests.tools.crawl.report import Report

INVITE = "network.invite"
"""It is never submitted, because it probes the join port, which an in-process member doesn't open."""


class Visitor(NamedTuple):
    org: str
    role: str
    language: str
    is_thorough: bool = True

    def __str__(self):
        return f"{self.org}:{self.role}:{self.language}"


async def crawl(network, visitors, unsubmitted=()):
    """Returns the `Report`. The forms come after all links, because some act without a confirmation.

    The forms of the operations in `unsubmitted` are only compared with their rows.
    """
    report, crawlers, members = Report(), [], {}
    async with AsyncExitStack() as stack:
        for org in dict.fromkeys(visitor.org for visitor in visitors):
            dashboard = await stack.enter_async_context(dashboard_of(network, org))
            members[org] = dashboard, await Equivalence.at(network[org])
        for visitor in visitors:
            dashboard, thorough = members[visitor.org]
            equivalence = replace(thorough, is_thorough=visitor.is_thorough)
            user, add = dashboard.users[visitor.role], partial(report.add, visitor)
            crawler = Crawler(dashboard.app, dashboard.login.address, user, visitor.language, equivalence, add)
            await crawler.sign_in(dashboard.links[visitor.role])
            await crawler.follow_links("/", *equivalence.starts())
            crawlers.append(crawler)
        skipped = {INVITE, *unsubmitted}
        for crawler in crawlers:
            await crawler.submit_forms(skipped)
            for action, asks in crawler.questions.items():
                (report.asked if asks else report.unasked).add(action)
    return report
