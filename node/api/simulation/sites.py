"""A simulated member: the daemon's learner and worker, and what an algorithm may use during a round."""

import hashlib
import os
import sys
import tempfile
from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, cast

from node.api.simulation import console
from node.api.simulation.jobs import Job
from node.api.simulation.partition import SiteData
from node.api.simulation.processes import end_process, reserve_script_process, run_in, start_process
from node.api.simulation.separation import Separation, as_prefix
from node.base.buffers.views import Buffer
from node.base.messages import Message, has_code, is_detail, is_warning
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.base.ml.vectors import vector_in
from node.base.sandbox.dataset_cache import cache_variables, reread_cache_variables
from node.base.sandbox.extra_files import ExtraFiles
from node.base.sandbox.framing import FRAME_BYTES_MAX, HEAD, read_head, write_frame
from node.base.types import Digest, OrgId
from node.edge.telemetry.clock import SystemClock
from node.engine.exchange import Watch
from node.engine.training.algorithms.averaging_check import averaging_warnings
from node.engine.training.heartbeat import Heartbeat
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.privacy import GRADIENTS_CLIPPED_CODE, WEIGHTS_CLIPPED_CODE
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE, THREADS_VARIABLE
from node.learning.spec.trained_statistics import trained_statistics
from node.learning.spec.variables import SIMULATION_VARIABLE
from node.learning.worker import messages
from node.learning.worker.launch import BACKEND_VARIABLE
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import AnyRequest, FinalReply, StartRequest, StatisticsRequest


def site_environment(job: Job) -> dict[str, str]:
    """The variables of the job's worker, most of them as a daemon sets them."""
    return {
        SIMULATION_VARIABLE: "1",
        BACKEND_VARIABLE: job.spec.family.backend,
        DEVICE_VARIABLE: job.request.device,
        THREADS_VARIABLE: str(job.request.threads),
        FILES_VARIABLE: str(job.file.parent.absolute()),
    }


class SiteWorker:
    """Implements `JobProcess`. Requests block, so that only one site runs at a time."""

    busy = False
    queued_as = None
    notes: tuple[str, ...] = ()

    def __init__(self, speaker: str, job: Job, data: Path, outputs: Path) -> None:
        self._speaker, self._source = speaker, job.source
        self._loaded: tuple[bytes, Path | None] | None = None
        self.checks_averaging = False
        """Whether to test the averaging of each round."""
        self.checks_file = False
        """Whether to test the model file at the end."""
        self.findings: list[str] = []
        """The warnings of those tests, without repetitions."""
        outputs.mkdir(parents=True, exist_ok=True)
        arguments = (speaker, site_environment(job), outputs, job.spec.family.is_resident, job.script)
        self._process = run_in(start_process(), speaker, _serve, *arguments, _separation(job, data, outputs))
        self.process_id = self._process.pid

    def worked_s(self) -> None:
        return None

    def has_loaded(self, preprocessing: bytes, data: Path) -> bool:
        return self._loaded == (preprocessing, data)

    async def call[R: FinalReply](
        self,
        request: AnyRequest,
        parts: Sequence[Buffer],
        reply_type: type[R],
        progress: Callable[[str], None],
        data: Path | None = None,
    ) -> tuple[R, list[bytes]]:
        if isinstance(request, StatisticsRequest | StartRequest | messages.SummandRequest):
            parts = [JobSpec.lenient(bytes(parts[0])).with_source(self._source), *parts[1:]]
        if self.checks_file and isinstance(request, messages.FinishRequest):
            request = request.model_copy(update={"checks": True})
        console.announce(self._speaker)
        try:
            reply, body = self._exchange({**request.model_dump(), "data": data and str(data)}, parts, reply_type)
        except (BrokenPipeError, EOFError) as error:
            status = self._process.wait()
            ending = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
            raise LearnerError(f"Its process {ending}. Its output may say why.") from error
        if isinstance(reply, messages.ErrorReply):
            raise LearnerError(f"{reply.reason} {reply.codes}".strip())
        if isinstance(reply, messages.LoadReply):
            self._loaded = (bytes(parts[0]), data)
            if isinstance(request, messages.FinishRequest):
                self.findings += reply.warnings
        if self.checks_averaging and isinstance(reply, messages.TrainReply) and not self.findings:
            preprocessing = read_preprocessing(bytes(parts[0]))
            base, trained = vector_in(parts[-1]), vector_in(body[0])
            layers = trained_statistics(preprocessing, base, trained, reply.batchnorm_progress)
            self.findings += averaging_warnings(layers)
        return reply, body

    def _exchange[R: FinalReply](
        self, header: dict[str, object], parts: Sequence[Buffer], reply_type: type[R]
    ) -> tuple[messages.ErrorReply | R, list[bytes]]:
        write_frame(cast(BinaryIO, self._process.stdin), header, parts)
        while True:
            header_length, body_length = read_head(self._read(HEAD.size), FRAME_BYTES_MAX)
            reply = messages.read_reply(self._read(header_length), body_length, reply_type)
            if not isinstance(reply, messages.ProgressReply):
                lengths: Sequence[int] = reply.parts
                return reply, [self._read(length) for length in lengths]

    def _read(self, size: int) -> bytes:
        if len(content := cast(BinaryIO, self._process.stdout).read(size)) < size:
            raise EOFError
        return content

    async def close(self) -> None:
        end_process(self._process)

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        end_process(self._process)


def _separation(job: Job, data: Path, outputs: Path) -> Separation:
    own = [data, outputs, *(path.resolve() for path in job.request.files)]
    owners = {path.resolve(): "the undivided table" for _, path in job.request.data}
    owners |= {site.path: f"the data of {site.name}" for site in job.sites}
    # A folder that also holds the code or this site's data is not only another site's.
    needed = (data, job.request.job.resolve())
    foreign = {
        as_prefix(path): owner for path, owner in owners.items() if not any(one.is_relative_to(path) for one in needed)
    }
    return Separation(tuple(map(as_prefix, own)), foreign)


def _serve(
    speaker: str,
    environment: dict[str, str],
    outputs: Path,
    is_script: bool,
    script: Path | None,
    separation: Separation,
) -> None:
    # A member has its own temporary folder and data cache.
    own = Path(tempfile.mkdtemp())
    os.environ.update(environment, TMPDIR=str(own), **cache_variables(own))
    reread_cache_variables()
    os.chdir(outputs)
    if is_script:
        reserve_script_process(speaker, script, separation)
    from node.learning.worker import process

    del sys.argv[1:]
    separation.enforce()
    process.main()


class SimulatedSite:
    """Implements `Site`. Create it before any thread starts, because it forks."""

    norm_max = None
    k_min = 1

    def __init__(self, job: Job, data: SiteData, speaker: str, outputs: Path | None = None) -> None:
        """`speaker` labels what it prints. `outputs` is its working directory, by default a temporary one."""
        folder = Path(tempfile.mkdtemp())
        self.org, self.data, self.speaker, self.models = OrgId(data.name), data, speaker, folder / "models"
        self.outputs = outputs or folder / "outputs"
        self.training_round = 0
        self.evaluations: dict[int, Evaluation] = {}
        self.losses: dict[int, float] = {}
        self.warnings: list[str] = []
        self._warned: set[str] = set()
        self._seed = job.request.seed
        self.worker = SiteWorker(speaker, job, data.path, self.outputs)

        async def read_as(_job: Digest) -> Sequence[str]:
            return data.read_as

        self.learner = ProcessLearner(
            self.org,
            split_key=data.split_key,
            files=ExtraFiles([job.file.parent]),
            source_of=lambda _digest: job.source,
            participants_of=lambda _job: job.partitions or (self.org,),
            rounds_of=lambda _job: job.proposal.terms.rounds,
            models_of=lambda _job: self.models,
            recipe_of=lambda _job: job.proposal.terms.recipe,
            read_as_of=read_as,
            remote=lambda _launch: self.worker,
        )

    async def load[T](self, read: Callable[[Path], Coroutine[object, object, T]]) -> tuple[Path, T]:
        return self.data.path, await read(self.data.path)

    def heartbeat(self, line: str) -> Heartbeat:
        return Heartbeat(line, Watch(), SystemClock())

    def secret(self, purpose: str) -> bytes:
        # Nothing is secret here, and a run can be repeated.
        return hashlib.sha256(f"{self._seed}/{self.org}/{self.training_round}/{purpose}".encode()).digest()

    async def pair_secrets(self, purpose: str, peers: Sequence[OrgId]) -> Mapping[OrgId, bytes]:
        pairs = {peer: f"{sorted((self.org, peer))}/{self.training_round}/{purpose}" for peer in peers}
        return {peer: hashlib.sha256(pair.encode()).digest() for peer, pair in pairs.items()}

    async def metrics(self) -> Mapping[int, Evaluation]:
        return self.evaluations

    async def record_loss(self, loss: float) -> None:
        self.losses[self.training_round] = loss

    async def record_metrics(self, evaluation: Evaluation) -> None:
        self.evaluations[self.training_round - 1] = evaluation

    def log(self, line: str) -> None:
        self.warnings.append(line)

    def warn(self, notes: Sequence[str]) -> None:
        # A private job's share of clipped gradients changes in every round, so only its first report is shown.
        for code in (GRADIENTS_CLIPPED_CODE, WEIGHTS_CLIPPED_CODE):
            if code in self._warned:
                notes = [note for note in notes if not has_code(note, code)]
            elif any(has_code(note, code) for note in notes):
                self._warned.add(code)
        # A warning would repeat in every round.
        lines = [Message(f"round {self.training_round}: ", note) for note in notes if note not in self._warned]
        self._warned.update(note for note in notes if is_warning(note) or is_detail(note))
        self.warnings += [line for line in lines if line not in self.warnings]
