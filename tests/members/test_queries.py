"""Queries on whole members: beside each other and training, across restarts, and with uncooperative peers."""

import pytest

from tests.tools.study_cluster import study_cluster

pytestmark = pytest.mark.slow


async def test_an_analyst_without_data_counts_the_rows_of_three_sites():
    async with study_cluster() as net:
        await net.start()
        assert (await net.run())["result"]["rows"] == 210
