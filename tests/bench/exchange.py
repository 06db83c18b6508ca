"""One member of the averaging measurement: a training engine on the real transport, and the bare butterfly.

Run as `python -m tests.bench.exchange ORG VALUES FOLDER HOST` by `Crew`. The ledger is the real contract
on a state in memory; the conductor sends every transaction to all members in one order, so all states are the same.
"""

import asyncio
import contextlib
import gc
import resource
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import numpy as np
import psutil
import uvloop
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.allocator import tune_allocator
from node.app.daemon.main import SWITCH_INTERVAL_S
from node.app.folder.settings import Folder
from node.base.buffers.storage import in_memory
from node.base.codec import decode, encode
from node.base.collector import COLLECT_AFTER
from node.base.ml.ports import PreparedModel, Trained
from node.base.types import Digest, Height, OrgId, PeerMessage, PublicKey, TrainingProgress
from node.core.permits import EgressPolicy
from node.edge.storage import FileSealer, make_private_folder
from node.edge.storage.identity import make_tls_secret
from node.edge.telemetry import SystemClock, SystemEntropy
from node.edge.transport import GrpcTransport, TlsKey
from node.engine.exchange import Fetcher, Server
from node.engine.training.engine import TrainingEngine
from node.learning.spec.families import FEDAVG
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.training import (
    TRAINING,
    Aggregation,
    Approve,
    ApproveSecure,
    JobState,
    JobTerms,
    JobView,
    Phase,
    Rule,
    job,
    training_round,
)
from node.testing.contract_bench import ContractBench
from tests.bench.bare import BareButterfly, Vector
from tests.bench.crew import Message, Worker
from tests.bench.wire import identity
from tests.tools.job_consent import guarded, job_gate, permit_jobs
from tests.tools.proposals import proposal
from tests.tools.training import FakeLearner, FileRows

MODULE = "tests.bench.exchange"
ROWS = 100
DEADLINE_MS = 60_000
"""Nobody is late here, however busy the machine is."""
HELD_POLL_S = 0.005
MODELS_KEPT = 2
KINDS = {
    "plain": Aggregation(bits=24),
    "eight_bit": Aggregation(bits=8),
    "sixteen_bit": Aggregation(bits=16),
    "secure": Aggregation(secure=True, max_update_billionths=4 * 10**9),
    "secure_8_bit": Aggregation(secure=True, bits=8, max_update_billionths=4 * 10**9),
    "trimmed": Aggregation(rule=Rule.TRIMMED_MEAN, max_byzantine=1, bits=24),
}
CHANGE_VALUES = 100_003
"""A learner's change repeats after this many values, so that it takes no memory worth counting."""


def change_of(org: str) -> Vector:
    """What a member adds to the model in each round, repeated to the model's size."""
    return FakeLearner(org, CHANGE_VALUES).update(0)


class Acquaintances:
    """The port `Members`: what each member said of itself to the conductor."""

    def __init__(self, org: OrgId, certificate: bytes) -> None:
        self.accepted = {org: certificate}
        self.where: dict[OrgId, tuple[str, ...]] = {}
        self.data_keys: dict[OrgId, PublicKey] = {}

    def certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """See `Members`."""
        return (self.accepted[org],) if org in self.accepted else ()

    caller_certificates = certificates

    def addresses(self, org: OrgId) -> tuple[str, ...]:
        """See `Members`."""
        return self.where.get(org, ())

    def orgs(self) -> tuple[OrgId, ...]:
        """See `Members`."""
        return tuple(sorted(self.accepted))

    def data_key(self, org: OrgId) -> PublicKey | None:
        """See `Members`."""
        return self.data_keys.get(org)


class GatedLearner(FakeLearner):
    """Adds the same vector in each round. It starts, and returns, when the conductor says so."""

    def __init__(self, org: OrgId, length: int, say: Callable[[Message], None]) -> None:
        super().__init__(org, length)
        self.change = change_of(org)
        self.may_train = defaultdict[int, asyncio.Event](asyncio.Event)
        self.may_return = defaultdict[int, asyncio.Event](asyncio.Event)
        self._say = say

    async def prepare(
        self, job: Digest, recipe: bytes, blobs: Mapping[OrgId, bytes], start: bytes | None = None
    ) -> PreparedModel:
        """Like a trained model, the first one has no zeros, which a secure job would send at full width."""
        prepared = await super().prepare(job, recipe, blobs, start)
        return replace(prepared, initial=np.float32(1).tobytes() * self.length)

    async def train(
        self,
        job: Digest,
        preprocessing: bytes,
        data: Path,
        training_round: int,
        base: bytes,
        progress: Callable[[str], None],
    ) -> Trained:
        """See `Learner`."""
        self._say({"began": training_round, "at": time.monotonic()})
        await self.may_train[training_round].wait()
        # Like a reply from the training process, the new model is collected in pieces.
        values, new = np.frombuffer(base, dtype="<f4"), in_memory(len(base))
        for start in range(0, self.length, CHANGE_VALUES):
            piece = values[start : start + CHANGE_VALUES]
            new[4 * start : 4 * (start + len(piece))] = (piece + self.change[: len(piece)]).astype("<f4").tobytes()
        self._say({"trained": training_round})
        await self.may_return[training_round].wait()
        return Trained(new, 0.5)


class BenchMember:
    """One member from its start until the conductor is gone."""

    def __init__(self, worker: Worker, org: OrgId, values: int, folder: Path, host: str) -> None:
        self._worker = worker
        self._host = host
        self._org = org
        self._tls = make_tls_secret(org)
        self._members = Acquaintances(org, self._tls.certificate)
        self._links = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._seen: set[tuple[str, int]] = set()
        self._learner = GatedLearner(org, values, worker.say)
        self._transport = GrpcTransport(
            org=org,
            chain=Digest(bytes(32)),
            tls=[TlsKey(self._tls.key_pem, self._tls.certificate)],
            members=self._members,
            on_message=self._on_message,
            on_link=lambda peer, up: self._links.set(),
            bulk_server=lambda peer, request: self._server.serve(peer, request),
            listen=f"{host}:0",
        )
        self._folder = folder

    async def run(self) -> None:
        """Until the conductor is gone."""
        async with contextlib.AsyncExitStack() as opened:
            await self._transport.start()
            opened.push_async_callback(self._transport.close)
            await self._introduce()
            self._bench = ContractBench(TRAINING, self._members.orgs())
            self._engine = self._make_engine()
            self._worker.say({"linked": True})
            while (message := await self._worker.hear()) is not None:
                if "listen" in message:
                    await self._run_bare()
                else:
                    self._take(message)
            await self._end_tasks()

    async def _run_bare(self) -> None:
        vector = np.resize(self._learner.change, self._learner.length)
        bare = BareButterfly(identity(self._org, self._tls), self._members.orgs(), vector)
        certificates = {str(org): bytes_ for org, bytes_ in self._members.accepted.items()}
        try:
            self._worker.say({"listening": [self._org, await bare.start(certificates)]})
            bare.connect(certificates, (await self._expect("ports"))["ports"])
            while (message := await self._worker.hear()) is not None:
                if "offer" in message:
                    bare.offer()
                    self._worker.say({"offered": True})
                else:
                    await bare.average()
                    self._worker.say({"bare": time.monotonic()})
        finally:
            await bare.close()

    async def _introduce(self) -> None:
        self._data_key = X25519PrivateKey.generate()
        hello = {
            "org": self._org,
            "certificate": self._tls.certificate.hex(),
            "data_key": self._data_key.public_key().public_bytes_raw().hex(),
            "host": self._host,
            "port": self._transport.bound_port,
        }
        self._worker.say({"hello": hello})
        for member in (await self._expect("members"))["members"]:
            org = OrgId(member["org"])
            self._members.accepted[org] = bytes.fromhex(member["certificate"])
            self._members.data_keys[org] = PublicKey(bytes.fromhex(member["data_key"]))
            self._members.where[org] = (f"{member['host']}:{member['port']}",)
        self._transport.recheck()
        while len(self._transport.connected()) < len(self._members.orgs()) - 1:
            self._links.clear()
            await self._links.wait()

    def _make_engine(self) -> TrainingEngine:
        for place in ("models", "inputs"):
            make_private_folder(self._folder / place)
        clock = SystemClock()
        self._server = Server(self._org, self._transport, self._members.data_key)
        self._journal = journal_of(Folder(self._folder))
        gate = job_gate(self._org, self._journal, self._bench.state, clock, EgressPolicy())
        engine = TrainingEngine(
            org=self._org,
            state=self._bench.state,
            transport=self._transport,
            learner=self._learner,
            clock=clock,
            entropy=SystemEntropy(),
            sealer=FileSealer(self._data_key.private_bytes_raw()),
            submit=self._submit,
            rows=FileRows(self._folder / "data.csv"),
            releases=gate,
            fetcher=Fetcher(
                self._org,
                self._transport,
                clock,
                data_private_keys=lambda: (self._data_key.private_bytes_raw(),),
                on_fault=lambda peer, reason: print(peer, reason, file=sys.stderr, flush=True),
            ),
            on_work_done=self._server.changed,
            members=self._members.orgs,
            models=self._folder / "models",
            inputs=self._folder / "inputs",
            models_kept=MODELS_KEPT,
            algorithms={FEDAVG: self._learner.fedavg},
            log=lambda text: print(text, file=sys.stderr, flush=True),
        )
        self._server.register(guarded(gate, engine.served()))
        return engine

    async def _expect(self, word: str) -> Message:
        message = await self._worker.hear()
        if message is None or word not in message:
            raise ConnectionError(f"the conductor went away before {word!r}")
        return message

    def _take(self, message: Message) -> None:
        match message:
            case {"job": str(kind), "rounds": int(rounds)}:
                self._begin(KINDS[kind], rounds)
            case {"train": int(number)}:
                self._learner.may_train[number].set()
            case {"go": int(number)}:
                self._cpu_s = time.process_time()
                self._learner.may_return[number].set()
            case {"call": [str(org), str(method), str(payload)]}:
                self._run_call(org, method, bytes.fromhex(payload))
            case _:
                raise ValueError(f"the conductor said {message}")

    def _begin(self, aggregation: Aggregation, rounds: int) -> None:
        """Propose the job, as every member does on its own copy of the state, and approve it."""
        self._idle_bytes = psutil.Process().memory_info().rss
        orgs = self._members.orgs()
        terms = JobTerms(
            "bench", "a bench", (), rounds, 2 * len(orgs) // 3 + 1, b"{}", progress_deadline_ms=DEADLINE_MS
        )
        self._job, _ = self._bench.call(orgs[0], *proposal(terms, aggregation))
        self._spawn(self._engine.run())
        self._spawn(self._approve(aggregation))

    async def _approve(self, aggregation: Aggregation) -> None:
        approve = Approve(self._job, Digest(bytes(32)), ROWS)
        if aggregation.secure:
            key = await asyncio.to_thread(self._engine.job_keys.create, self._job)
            await self._submit(TRAINING.name, "approve-secure", encode(ApproveSecure(approve, key)))
        else:
            await self._submit(TRAINING.name, "approve", encode(approve))

    def _run_call(self, org: str, method: str, payload: bytes) -> None:
        try:
            self._bench.call(org, method, decode(TRAINING.methods[method].payload, payload))
        except Rejected:
            # Said a moment after others had settled it; the real ledger refuses it in the same way.
            return
        if method.startswith("approve"):
            permit_jobs(self._org, self._journal, self._bench.state, [self._job])
        self._tell_moments()
        self._engine.on_block(Height(1), None)
        self._server.changed()

    def _tell_moments(self) -> None:
        found = job(self._bench.view, self._job)
        assert found is not None, "it was proposed"
        if found.state is JobState.FAILED:
            self._worker.say({"error": found.reason})
        for number in range(1, found.training_round + 1):
            record = training_round(self._bench.view, self._job, number)
            if record is None:
                continue
            if record.phase is not Phase.COMMITTING and self._first("committed", number):
                self._worker.say({"committed": number, "at": time.monotonic()})
            if record.model is not None and record.phase is Phase.CLOSED and self._first("held", number):
                found = job(self._bench.view, self._job)
                assert found is not None, "it has a training round"
                self._spawn(self._tell_when_held(number, found))

    def _first(self, what: str, number: int) -> bool:
        new = (what, number) not in self._seen
        self._seen.add((what, number))
        return new

    async def _tell_when_held(self, number: int, found: JobView) -> None:
        while await asyncio.to_thread(self._engine.results.result_path, found) is None:  # noqa: ASYNC110 files give no event
            await asyncio.sleep(HELD_POLL_S)
        peers = [org for org in self._members.orgs() if org != self._org]
        self._worker.say(
            {
                "held": number,
                "at": time.monotonic(),
                "cpu_s": time.process_time() - self._cpu_s,
                "sent_bytes": sum(self._transport.traffic(peer).bulk_sent for peer in peers),
                "peak_bytes": _peak_bytes() - self._idle_bytes,
            }
        )

    async def _submit(self, contract: str, method: str, payload: bytes) -> None:
        self._worker.say({"submit": [method, payload.hex()]})

    def _on_message(self, peer: OrgId, message: bytes) -> None:
        heard = decode(cast("type[PeerMessage]", PeerMessage), message)
        if isinstance(heard, TrainingProgress):
            self._engine.on_heard(peer, heard)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            traceback.print_exception(error)
            self._worker.say({"error": repr(error)})

    async def _end_tasks(self) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _peak_bytes() -> int:
    """This process's highest resident size. On Linux, `ru_maxrss` is at least the size of its parent."""
    if sys.platform == "darwin":
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    else:
        peak = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
    return peak


async def _run(org: str, values: int, folder: Path, host: str) -> None:
    worker = await Worker.open()
    await BenchMember(worker, OrgId(org), values, folder, host).run()


if __name__ == "__main__":
    tune_allocator()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.freeze()
    gc.set_threshold(*COLLECT_AFTER)
    uvloop.run(_run(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]), sys.argv[4]))
