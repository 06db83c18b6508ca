"""Tests marked `virtual_time` wait for deadlines at no cost, and a busy machine changes nothing in them."""

import asyncio

from tests.tools.virtual_time import VirtualLoop


def pytest_asyncio_loop_factories(config, item):
    return {"virtual": VirtualLoop} if item.get_closest_marker("virtual_time") else {"real": asyncio.new_event_loop}
