"""A remote user's tasks on the owner's data: submissions, approvals, new versions, stops and forged replays."""

from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from unittest.mock import AsyncMock, patch

from node.app.folder.vaults import registration
from node.base.errors import ExplainedError
from node.edge.rpc.actor import Actor, acting_as
from node.edge.vault import open_source
from tests.tools.permit_search.oracle import Consent, Oracle, require
from tests.tools.permit_search.sharing import PROGRAM
from tests.tools.permit_search.theme import Theme
from tests.tools.permit_search.world import DATA, OWNER
from tests.tools.sharing import PURPOSE, held_vault

USER = Actor("ana", "api")
TASKS = {"ages": DATA[0], "names": DATA[0], "visits": DATA[1]}
"""The data set of each of the user's task files."""


@dataclass
class Approval:
    task: str
    rows: str
    """Those of the version that the approver saw."""
    is_used: bool = False


@dataclass
class RunConsent(Consent):
    approvals: dict = field(default_factory=dict)
    """By the id in `lepton permit list`."""
    versions: dict = field(default_factory=dict)
    """The rows that the operator has added, by data set and number."""


class RunOracle(Oracle):
    def __init__(self, world):
        super().__init__(world, RunConsent)
        self.proposals = []

    def stopped(self, line):
        super().stopped(line)
        self.consent.approvals.pop(line["id"], None)

    def signed(self, method, call):
        if method == "propose":
            # Whether it is the approval of the right version shows when the task reads its rows.
            unused = [one for one in self.consent.approvals.values() if one.task == call.name and not one.is_used]
            require(unused, f"task {call.name} was proposed without an unused approval")
            unused[-1].is_used = True
            self.proposals.append(call)

    def served(self, card, ask, message):
        # Members periodically ask each other to dial back, and the answer has only the asker's own addresses.
        require(ask.kind == "ReachRequest", f"{card.body.org} got an answer to {ask.kind}")

    def run_program(self, work, _item):
        self.world.judge("a task's item", partial(self._read, work.config["task"], work.data.read_text()))
        return 0

    def _read(self, task, rows):
        approved = [one.rows for one in self.consent.approvals.values() if one.task == task]
        require(rows in approved, f"task {task} has read {rows!r}, but its approvals in force cover {approved}")
        self.world.reached["approved run"] += 1


class RemoteTasks(Theme):
    ORACLE = RunOracle

    def __init__(self, world, forgeries):
        super().__init__(world, forgeries)
        self.additions = 0
        self.submissions = {}
        self.consents = [self.approve, self.approve, self.approve_and_run]
        self.stops = [self.refuse]
        self.uses = [self.run, self.run, self.add, self.run_while_adding]

    @staticmethod
    def workers():
        """No program runs, so the machine needs no sandbox."""
        return patch("node.api.compute.submitting.require_sandbox", AsyncMock())

    async def begin(self):
        for data in DATA:
            await self.add(data)
        await self.approve_and_run(False)

    async def probe(self):
        return []

    async def add(self, data=None):
        data = data or self.random.choice(DATA)
        self.additions += 1
        file = self.world.scratch / "rows.csv"
        file.write_text(f"addition\n{self.additions}\n")
        vault = held_vault(self.world.owner)
        version = vault.add(open_source(file), data.partition("/")[2], label="", purpose="", now_ms=1)
        self.consent.versions[data, version.number] = file.read_text()
        if self.world.owner.node is not None:
            await self.world.call(OWNER, "sharing", "register", registration(version))

    async def run(self, task=None):
        """The user sends a task, which starts or waits for an approver."""
        task = task or self.random.choice(list(TASKS))
        file = self.world.scratch / "task.toml"
        fields = f'name = "{task}"\npurpose = "{PURPOSE}"\ndata = ["{TASKS[task]}"]\nconfig = {{ task = "{task}" }}\n'
        file.write_text(f'program = "p.py"\n{fields}')
        async with self._client("runs", task) as client:
            with acting_as(USER):
                await client.tasks.run_uploaded(file, PROGRAM.source)

    async def run_while_adding(self):
        """A new version is registered after the server has found the approval."""
        task = await self.approve(False)

        async def add_first(_tasks, data_sets, _purpose):
            await self.add(data_sets[0])
            self.world.reached["version after the approval"] += 1
            return dict.fromkeys(data_sets)

        with patch("node.api.tasks.Tasks._grants", add_first):
            await self.run(task)

    async def approve(self, is_forged):
        """Returns the task. The forgery is a copy of an approved one, because an approval is not on the ledger."""
        task = self.random.choice(list(TASKS))
        if is_forged:
            await self._replay()
            return task
        await self.run(task)
        async with self._client("approves", task) as client:
            for submission in [one for one in await client.tasks.submissions() if one["name"] == task][-1:]:
                ((data, number),) = submission["versions"].items()
                before = await _listed(client)
                await client.tasks.approve(submission["id"])
                for id_ in await _listed(client) - before:
                    self.consent.approvals[id_] = Approval(task, self.consent.versions[data, number])
                    self.submissions[id_] = submission["id"]
        return task

    async def approve_and_run(self, is_forged):
        await self.run(await self.approve(is_forged))

    async def refuse(self):
        """It works without the daemon too, unless other submissions wait, whose files need the passphrase."""
        submission = self.world.recent(list(self.submissions.values()))
        async with self._client("refuses", submission[:8]) as client:
            await client.tasks.refuse(submission)
            for id_ in [id_ for id_, each in self.submissions.items() if each == submission]:
                self.consent.approvals.pop(id_, None)
            self.world.reached["refusal"] += 1

    async def _replay(self):
        if await self.forgeries.call(OWNER, "tasks", "propose", self.world.recent(self.oracle.proposals)):
            self.world.reached["replay"] += 1

    @asynccontextmanager
    async def _client(self, *step):
        world = self.world
        world.log(OWNER, *step)
        try:
            async with world.client() if world.owner.node is None else world.owner.connect(say=world.log) as client:
                yield client
        except ExplainedError as error:
            world.log("  refused:", str(error))


async def _listed(client):
    return {line["id"] for line in await client.permits.list(all=True) if line["kind"] == "run"}
