"""The functions that a member calls on a Dask worker outside of a task."""

from distributed import Client, Scheduler, Worker

from node.edge.compute.dask.launcher import keep_alive, measure


async def test_a_worker_answers_before_it_has_run_an_item(tmp_path):
    loopback = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "local_directory": str(tmp_path)}
    async with (
        Scheduler(port=0, **loopback) as scheduler,
        Worker(scheduler.address, nthreads=1, **loopback) as worker,
        Client(scheduler.address, asynchronous=True, set_as_default=False) as client,
    ):
        assert await client.run(keep_alive, "ada", []) == {worker.address: None}
        assert await client.run(measure, "ada") == {worker.address: {}}
