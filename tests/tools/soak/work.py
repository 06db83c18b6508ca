"""The members' joint work during a soak: a secure job, a study and a transfer, each through the public client.

A fault may make a query or a download fail, but never give a wrong result. After the fault, each kind of work must go
on without a manual step.
"""

import asyncio
import random
import shutil
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np

from lepton import Member
from node.app.practice.processes import ClusterError
from node.base.errors import EXPLAINED
from node.base.types import OrgId
from tests.tools.soak.checks import Check
from tests.tools.soak.machines import Machines

ROWS = 200
PAUSE_S = 3.0
"""Between two queries or downloads."""
POLL_S = 0.5
GOES_ON_S_MAX = 240.0
SHARED_SHAPE = (15_000, 100)
"""12 MB."""
PURPOSE = "soak"
JOB = """
name = "soak"
purpose = "soak"
rounds = 100000

[aggregation]
secure = true

[recipe]
label = "y"
held_out = true
seed = 0
model = { kind = "logistic" }
training = { epochs = 1, batch_rows = 64, optimiser = "sgd", learning_rate = 0.01 }
columns = [{ kind = "numeric", name = "x" }, { kind = "numeric", name = "z" }]
"""


class Work(ABC):
    """One kind of work. Its methods raise `ClusterError` if it does not go on."""

    def __init__(self, cluster: Machines, rng: random.Random) -> None:
        self._cluster = cluster
        self._orgs = cluster.orgs
        self._rng = rng

    @abstractmethod
    async def set_up(self) -> None:
        """Propose and approve the work."""

    @abstractmethod
    async def run(self) -> None:
        """Repeat the work until cancelled."""

    @abstractmethod
    async def goes_on(self) -> None:
        """Wait for a result of work that begins after this call."""

    @abstractmethod
    async def finish(self) -> Check:
        """End the work, and judge its results."""

    def _member(self, org: OrgId) -> Member:
        return Member(self._cluster.folder(org), say=lambda _notice: None)

    def _write_rows(self, name: str) -> tuple[Path, list[int]]:
        """A new table, and its values of x."""
        points = [(self._rng.randrange(100), self._rng.randrange(100)) for _ in range(ROWS)]
        lines = [f"{x},{z},{int(x + z + self._rng.gauss(0, 30) > 100)}\n" for x, z in points]
        path = self._cluster.root / f"{name}.csv"
        path.write_text("x,z,y\n" + "".join(lines))
        return path, [x for x, _ in points]

    async def _all_have_the_last_block(self) -> None:
        height = max(status["height"] for status in (await self._cluster.statuses()).values())
        await self._cluster.until(
            lambda statuses: all(status["height"] >= height for status in statuses.values()),
            f"block {height}",
            GOES_ON_S_MAX,
        )


class Job(Work):
    """All members train one model with secure aggregation, round after round."""

    _id = ""

    async def set_up(self) -> None:
        file = self._cluster.root / "job.toml"
        file.write_text(JOB)
        async with self._member(self._orgs[0]) as proposer:
            self._id = (await proposer.jobs.propose(file)).id
        await self._all_have_the_last_block()
        for org in self._orgs:
            rows, _ = self._write_rows(f"{org}-job")
            async with self._member(org) as member:
                await member.jobs.approve(self._id, rows)

    async def run(self) -> None:
        """The daemons start each round by themselves."""

    async def goes_on(self) -> None:
        current = max(job["training_round"] for job in await self._jobs())

        async def all_have_contributed() -> bool:
            return all(
                set(range(current + 1, job["training_round"])) - set(job["unused_rounds"]) for job in await self._jobs()
            )

        await _until(all_have_contributed, f"every member's update in a round after {current}")

    async def finish(self) -> Check:
        async with self._member(self._orgs[0]) as proposer:
            await proposer.jobs.stop(self._id)

        async def all_have_the_result() -> bool:
            return all(job["state"] == "done" and job["model_path"] for job in await self._jobs())

        await _until(all_have_the_result, "the job's model at every member")
        jobs = await self._jobs()
        models = {await asyncio.to_thread(Path(job["model_path"]).read_bytes) for job in jobs}
        return Check("one model", len(models) == 1, f"{len(models)} after {jobs[0]['training_round']} secure rounds")

    async def _jobs(self) -> list[dict]:
        jobs = []
        for org in self._orgs:
            async with self._member(org) as member:
                jobs.append(await member.jobs.get(self._id))
        return jobs


class _Repeated(Work):
    """Work that a user asks for again and again, and whose right result is known."""

    name = ""

    def __init__(self, cluster: Machines, rng: random.Random) -> None:
        super().__init__(cluster, rng)
        self._begun = 0
        self._last_done = 0
        self._right = 0
        self._wrong = 0
        self._errors = 0

    @abstractmethod
    async def _once(self) -> bool:
        """Do the work. Returns whether its result is right."""

    async def run(self) -> None:
        while True:
            self._begun += 1
            try:
                is_right = await self._once()
            except EXPLAINED as error:
                self._errors += 1
                with (self._cluster.root / "work.log").open("a") as log:
                    print(f"{self.name} {self._begun}: {error!r}", file=log)
            else:
                self._last_done = self._begun
                self._right += is_right
                self._wrong += not is_right
            await asyncio.sleep(PAUSE_S)

    async def goes_on(self) -> None:
        begun = self._begun

        async def has_new_result() -> bool:
            return self._last_done > begun

        await _until(has_new_result, f"the {self.name} to go on; see work.log")

    async def finish(self) -> Check:
        says = f"{self._right} right, {self._wrong} wrong, {self._errors} ended with an error"
        return Check(f"{self.name} right", self._right > 0 and not self._wrong, says)


class Queries(_Repeated):
    """The first member counts the rows above a random value, in an exact study of all members."""

    name = "queries"
    _values: Sequence[int] = ()

    async def set_up(self) -> None:
        tables = {org: self._write_rows(f"{org}-study") for org in self._orgs}
        self._values = [value for _, values in tables.values() for value in values]
        file = self._cluster.root / "study.toml"
        async with self._member(self._orgs[0]) as analyst:
            draft = await analyst.studies.draft(tables[self._orgs[0]][0], name="soak", disclosure="exact")
            file.write_text(draft.text)
            study = (await analyst.studies.propose(file)).id
        await self._all_have_the_last_block()
        for org, (rows, _) in tables.items():
            async with self._member(org) as owner:
                await owner.studies.approve(study, rows, accept=["study-is-exact"])

    async def _once(self) -> bool:
        # A fraction makes it a new query, and not one whose result is stored.
        lowest = round(self._rng.uniform(20, 80), 4)
        async with self._member(self._orgs[0]) as analyst:
            result = await analyst.stats.count(where=[f"x >= {lowest}"])
        return bool(result.json["rows"] == sum(value >= lowest for value in self._values))


class Transfers(_Repeated):
    """The third member fetches a data set of the second, compares it with the original, and removes it."""

    name = "transfers"
    _content = b""

    async def set_up(self) -> None:
        file = self._cluster.root / "shared.npz"
        np.savez(file, x=np.random.default_rng(self._rng.getrandbits(32)).random(SHARED_SHAPE))
        self._content = file.read_bytes()
        async with self._member(self._orgs[1]) as owner, self._member(self._orgs[2]) as recipient:
            await owner.data.add(file, "shared", label="random numbers", purpose=PURPOSE)
            await self._all_have_the_last_block()
            request = await recipient.requests.ask(self._data, purpose=PURPOSE, operation="download")
            await self._all_have_the_last_block()
            await owner.requests.grant(request.id)

    @property
    def _data(self) -> str:
        return f"{self._orgs[1]}/shared"

    async def _once(self) -> bool:
        folder = self._cluster.root / "fetched"
        shutil.rmtree(folder, ignore_errors=True)
        async with self._member(self._orgs[2]) as recipient:
            arrival = await recipient.sharing.fetch(self._data)
            states = [state async for state in recipient.sharing.until_here(arrival)]
            if states[-1]["state"] != "here":
                raise ClusterError(f"the download has stopped: {states[-1]['why']}")
            extracted = await recipient.data.extract(self._data, folder)
            await recipient.data.remove(self._data)
        return [file.read_bytes() for file in extracted.files] == [self._content]


KINDS = {"job": Job, "study": Queries, "transfer": Transfers}


async def _until(holds: Callable[[], Awaitable[bool]], what: str) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(GOES_ON_S_MAX):
            while not await holds():  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            return
    raise ClusterError(f"timed out after {GOES_ON_S_MAX:.0f} s waiting for {what}")
