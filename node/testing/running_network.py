"""What a test does with its network: start jobs, inject faults and wait.

Everything here goes through the members' public clients, so it works the same on either host.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from node.api.errors import InvalidArgument
from node.api.event_loop import in_calling_thread
from node.api.jobs import ACTIVE
from node.api.member import Member
from node.api.shapes import Job, Status
from node.app.authoring.files.jobfile import JobFile
from node.app.folder.settings import Folder
from node.app.practice.practice import place_data
from node.app.practice.processes import POLL_S, ClusterError
from node.base.errors import ExplainedError
from node.base.types import is_org_id
from node.edge.rpc import DaemonUnreachable, OperatorClient
from node.testing.activity import connected_peers, describe_member
from node.testing.hosts import Host

Statuses = dict[str, Status]


class RunningNetwork:
    """The members of a `Network` while it runs. `network["a"]` is the `Member` client of `a`.

    Waits concern the *active* members: those that run, have not left, and are on the largest side of a partition.
    A wait that times out raises a `ClusterError` that says what each member is doing.
    """

    def __init__(self, host: Host, founders: Mapping[str, Path | None], timeout_s: float) -> None:
        self._host = host
        self._founders = founders
        self._timeout_s = timeout_s
        self._clients: dict[str, Member] = {}
        self._data: dict[str, Path] = {}
        self._down: dict[str, str] = {}
        """Why each member that isn't running is down."""
        self._groups: list[list[str]] = []
        """The groups that are cut off from everyone else."""

    async def __aenter__(self) -> Self:
        for org in self._founders:
            self._add_client(org)
        try:
            # The hosts have their own limits for the start.
            async with self._explained("the members to start", None):
                await self._host.start()
            for org, data in self._founders.items():
                self._place(org, data)
        except BaseException:
            await self._close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._close()

    def __getitem__(self, member: str) -> Member:
        self._require_known(member)
        return self._clients[member]

    @property
    def members(self) -> list[str]:
        """The names of all members, including those that are down."""
        return list(self._clients)

    def folder(self, member: str) -> Path:
        """Return a member's folder, such as for `lepton --dir`."""
        self._require_known(member)
        return self._host.root / member

    def data(self, member: str) -> Path:
        """Return the path of a member's data in its folder, such as for `jobs.approve`."""
        self._require_known(member)
        if member not in self._data:
            raise InvalidArgument(f"{member} has no data; pass `data` when you create the network or add the member")
        return self._data[member]

    async def start_job(
        self,
        file: Path | str,
        *,
        approve: Mapping[str, Any] | None = None,
        accept: Sequence[str] = (),
        timeout_s: float | None = None,
        **options: Any,
    ) -> str:
        """Propose a job, approve it at every participant with its data, and return its id.

        The first active member with data proposes it. If the job has a program, such as a training script, each
        participant adds it to its allowlist before it approves.

        Args:
            file: The job file. Unless it or `options` names the participants, they are the active members with data.
            approve: Keyword arguments for each `jobs.approve`, such as `{"missing": ["age=-1"]}`.
            accept: Findings that the proposal and each approval go on despite, such as `["updates-unmasked"]`.
            timeout_s: Overrides the network's.
            options: Keyword arguments for `jobs.propose`, such as `rounds=20`.
        """
        async with self._waiting("the job to be proposed and approved", timeout_s):
            owners = [org for org in await self._active_members() if org in self._data]
            if not owners:
                raise InvalidArgument("no active member has data; pass `data` when you create the network")
            proposer = self[owners[0]]
            if not JobFile.read(Path(file), warn=print, rounds=options.get("rounds")).participants:
                options.setdefault("participants", owners)
            proposed = await proposer.jobs.propose(file, accept=accept, **options)
            await self._reach(proposed.height)
            job = await proposer.jobs.get(proposed.id)
            for org in job["participants"]:
                if _has_program(job):
                    await self[org].programs.allow(proposed.id)
                approved = await self[org].jobs.approve(
                    proposed.id, self.data(org), **{"accept": accept, **(approve or {})}
                )
                await self._reach(approved.height)
        return proposed.id

    async def wait_for_round(self, job: str, number: int, *, timeout_s: float | None = None) -> Job:
        """Wait until every active member has seen this round finish, and return the job. Training goes on meanwhile.

        Raises `ClusterError` at once if the job ends earlier.
        """

        def has_finished(details: Job) -> bool:
            if details["state"] == "done":
                return details["training_round"] >= number
            return details["training_round"] > number

        return await self._wait_for(job, has_finished, f"round {number} of job {_short_id(job)}", timeout_s)

    async def wait_for_job(self, job: str, *, timeout_s: float | None = None) -> Job:
        """Wait until the job is done at every active member, and return it. Raises `ClusterError` if it fails."""
        what = f"job {_short_id(job)}"
        return await self._wait_for(job, lambda details: details["state"] == "done", what, timeout_s)

    async def wait_until(
        self, condition: Callable[[Statuses], bool], what: str = "the condition", *, timeout_s: float | None = None
    ) -> Statuses:
        """Wait until `condition(statuses)` is true, and return those statuses.

        Args:
            condition: Gets the `status()` of every running member, by name. It must not call a client itself.
            what: Completes "waiting for" in the error.
            timeout_s: Overrides the network's.
        """
        async with self._waiting(what, timeout_s):
            return await self._until(in_calling_thread(condition))

    async def stop(self, member: str) -> None:
        """Shut a member down. Its folder stays."""
        await self._take_down(member, self._host.stop, "stopped")

    async def kill(self, member: str) -> None:
        """Crash a member. A daemon gets SIGKILL; in one process, this is the same as `stop`."""
        await self._take_down(member, self._host.kill, "killed")

    async def restart(self, member: str) -> None:
        """Start a member again, and wait until it has reconnected and caught up. A running one is stopped first."""
        if member not in self._down:
            await self.stop(member)
        async with self._waiting(f"{member} to restart"):
            await self._launch(member)
            await self._settle()

    async def add(self, member: str, data: Path | str | None = None) -> Member:
        """Invite a new member and admit it with the active members' votes. Returns its client once it votes."""
        check_name(member)
        if member in self._clients:
            raise InvalidArgument(f"{member} already exists; choose another name")
        source = None if data is None else check_data(data)
        async with self._waiting(f"{member} to be admitted"):
            # Without a quorum, nothing is created, so that the call can be repeated.
            voters = self._active(await self._until(self._has_quorum))
            await self._host.create(member)
            self._add_client(member)
            self._down[member] = "not started"
            self._place(member, source)
            # The new member belongs on its inviter's side of a partition.
            for group in self._groups:
                if voters[0] in group:
                    group.append(member)
            self._host.isolate(self._groups)
            invite = await self[voters[0]].network.invite()
            await self[member].network.join(invite.line)
            await self._launch(member)
            await self._admit(member, voters)
            await self._until(lambda statuses: statuses[member]["votes"] and member in self._active(statuses))
            await self._settle()
        return self[member]

    async def partition(self, *groups: Sequence[str]) -> None:
        """Cut each group of members off from everyone outside it. This replaces any earlier partition.

        Raises `ClusterError` if the members are real daemons.
        """
        if not groups or any(isinstance(group, str) or not group for group in groups):
            raise InvalidArgument('give each group as a list of names, such as partition(["c", "d"])')
        names = [org for group in groups for org in group]
        for org in names:
            self._require_known(org)
            if names.count(org) > 1:
                raise InvalidArgument(f"{org} is named twice, but can be in only one group")
        self._isolate([list(group) for group in groups])

    async def heal(self) -> None:
        """End the partition, and wait until the running members have reconnected and caught up."""
        self._isolate([])
        async with self._waiting("the members to reconnect and catch up"):
            await self._settle()

    async def describe(self) -> str:
        """Return one line for each member that says what it is doing."""
        lines = []
        for org in self._clients:
            activity = self._down.get(org) or await describe_member(self.folder(org))
            lines.append(f"  {org}: {activity}")
        return "\n".join(lines)

    def _add_client(self, org: str) -> None:
        # By default, notices are warnings, which many test suites turn into errors.
        self._clients[org] = Member(self._host.root / org, say=print)

    def _place(self, org: str, data: Path | None) -> None:
        if data is not None:
            self._data[org] = self.folder(org) / place_data(data, self.folder(org))

    def _require_known(self, org: str) -> None:
        # Searches the list, so that an unhashable argument gets this error too.
        if org not in self.members:
            raise InvalidArgument(f"there is no member {org!r}; the members are {', '.join(self._clients)}")

    def _isolate(self, groups: list[list[str]]) -> None:
        self._host.isolate(groups)
        self._groups = groups

    async def _take_down(self, org: str, end: Callable[[str], Awaitable[None]], state: str) -> None:
        self._require_known(org)
        if org in self._down:
            raise InvalidArgument(f"{org} is not running: it was {self._down[org]}")
        self._down[org] = state
        await self[org].close()
        await end(org)

    async def _launch(self, org: str) -> None:
        # After a failed call, gRPC would wait for seconds before it connects again.
        await self[org].close()
        await self._host.launch(org)
        del self._down[org]

    async def _admit(self, org: str, voters: Sequence[str]) -> None:
        for voter in voters:
            # Only the inviter knows the applicant by name.
            vote = await self[voter].network.admit(Folder(self.folder(org)).card)
            if vote.motion is None:
                return

    async def _close(self) -> None:
        for client in self._clients.values():
            await client.close()
        await self._host.close()

    async def _wait_for(self, job: str, holds: Callable[[Job], bool], what: str, timeout_s: float | None) -> Job:
        async with self._waiting(what, timeout_s):
            while True:
                statuses = await self._until(lambda statuses: bool(self._active(statuses)))
                # The member that is furthest ahead knows a job that was proposed a moment ago.
                leader = max(self._active(statuses), key=lambda org: statuses[org]["height"])
                details = await self[leader].jobs.get(job)
                if holds(details):
                    await self._reach((await self[leader].status())["height"])
                    return details
                if details["state"] not in ACTIVE:
                    ending = f"it is {details['state']} in round {details['training_round']}. {details['reason']}"
                    raise ClusterError(f"the job ended while waiting for {what}: {ending.strip()}")
                await asyncio.sleep(POLL_S)

    async def _settle(self) -> None:
        """Wait until the active members are connected to each other, and have the newest block among them."""

        def is_connected(statuses: Statuses) -> bool:
            active = set(self._active(statuses))
            return all(active <= {org, *connected_peers(statuses[org])} for org in active)

        statuses = await self._until(is_connected)
        await self._reach(max((statuses[org]["height"] for org in self._active(statuses)), default=0))

    async def _reach(self, height: int) -> None:
        await self._until(lambda statuses: all(statuses[org]["height"] >= height for org in self._active(statuses)))

    async def _active_members(self) -> list[str]:
        """Waits until there is one."""
        return self._active(await self._until(lambda statuses: bool(self._active(statuses))))

    def _has_quorum(self, statuses: Statuses) -> bool:
        active = self._active(statuses)
        consensus = statuses[active[0]]["agreement"] if active else None
        return consensus is not None and len(active) >= consensus["quorum"]

    def _active(self, statuses: Statuses) -> list[str]:
        newest = max(statuses.values(), key=lambda status: status["height"], default=None)
        if newest is None or newest["agreement"] is None:
            current = list(statuses)
        else:
            current = [org for org in statuses if org in newest["agreement"]["members"]]
        rest = [org for org in current if not any(org in group for group in self._groups)]
        sides = [[org for org in current if org in group] for group in self._groups]
        return max([rest, *sides], key=len)

    async def _until(self, holds: Callable[[Statuses], bool]) -> Statuses:
        """Poll until all running members answer and `holds` is true. The caller limits the time."""
        while True:
            running = [org for org in self._clients if org not in self._down]
            await self._host.raise_failure(running)
            statuses = {}
            for org in running:
                # A new connection each time, so that the test's client never waits out a daemon's start.
                with suppress(DaemonUnreachable):
                    async with OperatorClient(self.folder(org)) as client:
                        statuses[org] = await client.status()
            if len(statuses) == len(running) and holds(statuses):
                return statuses
            await asyncio.sleep(POLL_S)

    def _waiting(self, what: str, timeout_s: float | None = None) -> AbstractAsyncContextManager[None]:
        return self._explained(what, self._timeout_s if timeout_s is None else timeout_s)

    @asynccontextmanager
    async def _explained(self, what: str, timeout_s: float | None) -> AsyncIterator[None]:
        """Limit the block's time, and add what each member is doing to its errors."""
        clock = asyncio.get_running_loop().time
        started_s = clock()
        try:
            async with asyncio.timeout(timeout_s):
                yield
        except TimeoutError:
            summary = f"timed out after {clock() - started_s:.0f} s waiting for {what}"
            raise ClusterError(f"{summary}:\n{await self.describe()}") from None
        except ExplainedError as error:
            error.add_note(f"While waiting for {what}:\n{await self.describe()}")
            raise


def _short_id(job: object) -> str:
    """Raises `InvalidArgument` unless `job` is a string."""
    if not isinstance(job, str):
        raise InvalidArgument(f"the first argument is the job's id, as `start_job` returns it, not {job!r}")
    return job[:8]


def _has_program(job: Job) -> bool:
    recipe = job["recipe"] or {}
    return bool(recipe.get("model", {}).get("kind") == "program")


def check_name(name: str) -> None:
    """Raise `InvalidArgument` unless a member can have this name."""
    if not is_org_id(name):
        raise InvalidArgument(
            f"{name!r} is not a valid name for a member: use 1 to 63 characters of a-z, 0-9, '-' and '_'. "
            'To name a member differently from its file, pass a mapping, such as data={"a": "Site A.csv"}'
        )


def check_data(path: Path | str) -> Path:
    """Return the absolute path of a member's data. Raises `InvalidArgument` if it doesn't exist."""
    absolute = Path(path).absolute()
    if not absolute.exists():
        raise InvalidArgument(f"{absolute} does not exist; a relative path starts at the working directory")
    return absolute
