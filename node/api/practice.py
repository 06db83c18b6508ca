"""A local network for experiments."""

import tempfile
from pathlib import Path
from types import TracebackType
from typing import Self

from node.api.member import Member
from node.api.session import run_in_thread, warn
from node.app.practice.plan import Scenario, Share, member_names, partition_rows, read_scenario, write_job
from node.app.practice.processes import ProcessCluster
from node.app.practice.study import has_tables, start_study
from node.base.errors import ExplainedError


class Practice:
    """A local test network: several members on this machine, each with a daemon and a partition of a real data set.

    Each member's training data is `data/train.csv` in its folder. `job` is the path of the scenario's job file.
    If the data suits one, the network has an approved study of it, in which every member can run `stats` queries.

    Args:
        scenario: The name of a built-in scenario, or the folder of a custom one.
        members: The number of members. Defaults to the scenario's.
        folder: Where to create the network. Defaults to a temporary folder that `stop` deletes.

    Example::

        async with Practice("heart") as network:
            member = network.members["cleveland"]
            proposed = await member.jobs.propose(network.job)
    """

    def __init__(
        self, scenario: str = "heart", *, members: int | None = None, folder: Path | str | None = None
    ) -> None:
        self._scenario = scenario
        self._count = members
        self._temporary = None if folder else tempfile.TemporaryDirectory(prefix="lepton-")
        self.folder = Path(folder) if self._temporary is None else Path(self._temporary.name)  # type: ignore[arg-type]
        self.job = self.folder / "job.json"
        self.members: dict[str, Member] = {}
        """A client for each member, by name. Filled by `start`."""
        self.study: str | None = None
        """The id of the study. Set by `start`."""
        self._cluster: ProcessCluster | None = None

    async def start(self) -> Self:
        """Create the network, start the daemons and wait until they are connected. Raises `ClusterError`."""
        cluster, scenario, shares = await run_in_thread(self._create_cluster)
        self._cluster = cluster
        self.members = {org: Member(cluster.folder(org)) for org in cluster.orgs}
        await cluster.start()
        if has_tables(shares):
            try:
                self.study, _ = await start_study(cluster, scenario, shares)
            except ExplainedError as error:
                warn(f"The network has no study for statistics: {error}")
        return self

    async def stop(self) -> None:
        """Stop the daemons."""
        for member in self.members.values():
            await member.close()
        if self._cluster is not None:
            self._cluster.stop()
        if self._temporary is not None:
            self._temporary.cleanup()

    def _create_cluster(self) -> tuple[ProcessCluster, Scenario, list[Share]]:
        scenario, _ = write_job(read_scenario(self._scenario), self.folder, seed=0)
        members = member_names(scenario, self._count)
        cluster = ProcessCluster(self.folder, [org for org, _ in members])
        cluster.found(scenario.name)
        return cluster, scenario, partition_rows(scenario, members, self.folder, seed=0)

    async def __aenter__(self) -> Self:
        try:
            return await self.start()
        except BaseException:
            await self.stop()
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()
