"""Task engines of three members in one process, on a contract bench."""

import asyncio
from contextlib import suppress
from contextvars import ContextVar

from node.app.tasks.new_inputs import NewInputs
from node.app.tasks.retries import prepare_retry, rest_under
from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.crypto.task_files import task_key
from node.base.ports import Writes
from node.base.types import Digest, OrgId
from node.base.work import ItemResult, Resources, WorkError
from node.edge.telemetry import SystemClock
from node.engine.tasks import Inputs, TaskStore
from node.engine.tasks.dependencies import ReleasePolicy, TaskDependencies
from node.engine.tasks.engine import TaskEngine
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.resources import RESOURCES, Amount, Offer
from node.ledger.contracts.tasks import TASKS, Propose, Take
from node.ledger.contracts.tasks.store import task_key as ledger_key
from node.ledger.system import HEAD_KEY, Head
from node.testing.contract_bench import ContractBench
from tests.tools.links import LinkedMember, Links

SOME = Digest(digest("some"))
DATA_KEY = digest("data key")
HOUR_MS = 3_600_000
NEEDS = Amount(1, 1_000)


class Echo:
    """Implements `WorkEngine` without processes: an item's value is the item, and `combine` gives their JSON."""

    def __init__(self, cores=1):
        self.cores = cores
        self.value_of = lambda work, item: item

    async def capacity(self):
        return Resources(self.cores, 4 << 30)

    async def run(self, work, on_result):
        if not self.cores and work.function == "run":
            raise WorkError("This machine is too small.")
        for index, item in enumerate(work.items):
            value = work.data.read_text() if work.function == "combine" else self.value_of(work, item)
            on_result(ItemResult(index, 0.001, value))

    def processes(self):
        return []

    async def vacate(self, pool):
        pass

    async def close(self):
        pass


RUNNING_AT = ContextVar("org")


class ErrorLog:
    """Stands in for the logger of contained errors. It has only the level `error`."""

    def __init__(self):
        self.entries = []

    def error(self, event, *, task, exc_info):
        self.entries.append((RUNNING_AT.get(), task, exc_info))


class TaskMembers:
    """The task engines of ada, bob and cid on one contract bench. None runs until it is started; bob lends a core."""

    def __init__(self, folder, protocol):
        self.bench = ContractBench(TASKS, ("ada", "bob", "cid"), protocol=protocol)
        self.links = Links("ada", "bob", "cid")
        self.folder = folder
        self.engines, self.logs, self.takers = {}, {}, {"ada", "bob", "cid"}
        self.error_log, self.stops_tasks = ErrorLog(), True
        self.reporters, self.submits_verdicts = set(), True
        """Members that may report results although they are not `takers`."""
        self._running, self._work = {}, []
        self.call("bob", "offer", Offer(Amount(1, 2_000), Amount(1, 2_000), HOUR_MS), RESOURCES)

    def now(self):
        """Implements `Clock` with the bench's time."""
        return SystemClock().now()._replace(wall_ms=self.bench.time_ms)

    def task_store(self, org):
        return TaskStore(self.folder / org, lambda: [task_key(DATA_KEY)])

    def call(self, org, method, payload, contract=TASKS):
        """Execute a call in a block of its own. Returns the transaction's id."""
        id_, _ = self.bench.call(org, method, payload, contract=contract)
        self.bench.state.apply(Writes(((HEAD_KEY, encode(Head(self.bench.height, self.bench.time_ms))),), ()))
        writes = None
        if method == "propose":
            # A task without items is never active, so its owner finds it only in the block's writes.
            key = f"{TASKS.name}/{ledger_key(id_)}".encode()
            writes = Writes(((key, self.bench.state.get(key)),), ())
        for engine in self.engines.values():
            engine.on_block(self.bench.height, writes)
        return id_

    def propose(self, items, source="", files=None, org="ada", sources=(), run_at_most_ms=HOUR_MS, parts=(), **options):
        """Propose a task with these files, given as bytes by name. `options` are further fields of `Inputs`."""
        task_store = self.task_store(org)
        kept = {name: task_store.keep_input(content) for name, content in (files or {}).items()}
        listed = None if isinstance(items, int) else items
        inputs = Inputs(name="p", source=source, files=kept, items=listed, parts=list(parts), **options)
        digests = inputs.program.digest, task_store.keep_input(inputs.model_dump_json().encode())
        count = items if isinstance(items, int) else len(items)
        program, document = (Digest(bytes.fromhex(one)) for one in digests)
        terms = Propose("t", program, document, count, sources, "", NEEDS, HOUR_MS, run_at_most_ms)
        id_ = self.call(org, "propose", terms)
        task_store.begin(id_)
        return id_

    def retry(self, id_, **limits):
        """Propose the rest of one of ada's ended tasks."""
        root = self.folder / "member"
        if not root.exists():
            root.mkdir()
            (root / "tasks").symlink_to(self.folder / "ada")
        rest = rest_under(self.task_store("ada"), id_, tasks.task(self.bench.view, id_).terms)
        limits = {"run_at_most": None, "item_run_at_most": None, **limits}
        retry = self.call("ada", "propose", prepare_retry(root, rest, (), NewInputs(root), **limits))
        self.task_store("ada").begin(retry)
        return retry

    def start(self, org, work=None, why_not=lambda _id, _task: None, data=None, is_reviewed=False, **parts):
        """Start a member's engine, also after `stop`. `parts` are further fields of `TaskDependencies`."""

        async def submit(name, method, payload):
            await asyncio.sleep(0.001)
            contract = TASKS if name == TASKS.name else RESOURCES
            if method == "take" and org not in self.takers:
                if org not in self.reporters:
                    return "the test keeps this member from taking items"
                payload = encode(Take(decode(Take, payload).reports, (), 0))
            if method == "judge" and not self.submits_verdicts:
                return "the test keeps owners from submitting verdicts"
            if method == "stop" and not self.stops_tasks:
                return "the test keeps owners from stopping their tasks"
            try:
                self.call(org, method, decode(contract.methods[method].payload, payload), contract)
            except Rejected as refusal:
                return refusal.reason
            return ""

        self._work.append(work or Echo())
        member = self.links.members[org] = LinkedMember(self.links, OrgId(org), SystemClock())
        log = self.logs.setdefault(org, []).append
        engine = self.engines[org] = TaskEngine(
            TaskDependencies(
                *(OrgId(org), self.bench.state, self, member.fetcher, self._work[-1], self.folder / org, submit),
                *(why_not, data, ReleasePolicy(1 << 20, is_reviewed), log),
                data_keys=lambda: [DATA_KEY],
                **parts,
            )
        )
        member.serve(engine.served())
        RUNNING_AT.set(org)
        self._running[org] = asyncio.create_task(engine.run())

    async def stop(self, org):
        del self.engines[org]
        running = self._running.pop(org)
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running

    def forget(self, org):
        """Drop an engine that has ended with an error."""
        del self.engines[org], self._running[org]

    async def close(self):
        for org in list(self._running):
            await self.stop(org)
        for work in self._work:
            await work.close()

    async def until(self, holds):
        """Wait for a condition. Raises the error of an engine that has ended."""
        async with asyncio.timeout(60):
            while not (value := holds()):
                for running in self._running.values():
                    if running.done():
                        running.result()
                await asyncio.sleep(0.005)
        return value

    async def result(self, id_, org="ada"):
        return await self.until(lambda: self.task_store(org).end(id_))
