"""Jobs and models on a server. A proposer's program runs on this machine, and so does a downloaded model."""

import asyncio
import inspect
import shutil
import tempfile
import weakref
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from node.api.accepting import takes_accept
from node.api.errors import InvalidArgument
from node.api.jobs import ACTIVE, Jobs
from node.api.model_cards import ModelCards
from node.api.models import Model, Models, is_model_file
from node.api.privacy import Privacy
from node.api.programs import Programs
from node.api.remote.errors import RemoteError
from node.api.remote.forwarding import RemoteSession, remote
from node.api.session import run_in_thread
from node.api.shapes import Job, ModelVersion, Status
from node.app.authoring.files.older_recipes import recipe_for_protocol
from node.app.jobs.stored_model import require_job_model
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.findings.acceptance import accepting
from node.base.sandbox.extra_files import digest_of
from node.edge.rpc import Outcome
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX
from node.learning.spec.models import Program

WATCH_INTERVAL_S: Final = 1.0
_UNSEEN_WORK: Final[dict[str, Any]] = {"worked_on": None, "failing_jobs": {}}
"""The status of the member's own training stays on the server, because its errors and notes may quote rows."""


@remote("jobs", inherits=("draft", "read", "try_out"))
class RemoteJobs(Jobs):
    """The methods of `Jobs`. An approval takes `data_set`, which is on the server."""

    _session: RemoteSession

    async def watch(self, job: str) -> AsyncIterator[tuple[Job, Status]]:
        while True:
            details = await self.get(job)
            yield details, _UNSEEN_WORK | await self._session.call("member.status")
            if details["state"] not in ACTIVE:
                return
            job = details["id"]
            await asyncio.sleep(WATCH_INTERVAL_S)

    @takes_accept
    async def propose(self, file: Path | str, *, accept: Sequence[str] = (), **overrides: Any) -> Outcome:
        # Imported lazily: loads the training engine.
        from node.api.training.proposals import prepare

        inspect.signature(Jobs.propose).bind(self, file, **overrides)
        session, environment = self._session, overrides.pop("environment", "")
        prepared = await run_in_thread(lambda: prepare(Path(file), overrides, session.folder, environment))
        return await self._upload(prepared.job, prepared.start, prepared.files)

    @takes_accept
    async def propose_prepared(
        self,
        job: Mapping[str, Any],
        start: Path | None = None,
        files: Sequence[Path] = (),
        *,
        accept: Sequence[str] = (),
    ) -> Outcome:
        return await self._upload(job, start, files)

    async def _upload(self, job: Mapping[str, Any], start: Path | bytes | None, files: Sequence[Path]) -> Outcome:
        notes: tuple[str, ...] = ()
        if isinstance(job.get("recipe"), dict):
            # A server of the previous release would reject the newer settings of a draft.
            recipe, notes = recipe_for_protocol(job["recipe"], await self._session.protocol())
            job = {**job, "recipe": recipe}
        upload = self._session.connection.upload
        uploads = {"start": None if start is None else await upload(start), "files": [await upload(f) for f in files]}
        outcome: Outcome = await self._session.call("jobs.propose", job=job, **uploads)
        return replace(outcome, notes=(*notes, *outcome.notes))


@remote("models", inherits=("compare", "download", "evaluate", "export", "features", "predict"))
class RemoteModels(Models):
    """The methods of `Models`. Except for `score`, they download the model, and read data only on this machine."""

    _session: RemoteSession

    async def show(self, model: Path | str) -> Model:
        shown = await super().show(model)
        if is_model_file(model):
            return shown
        return replace(shown, path=Path(model), version=(await self._find(str(model)))[1])

    async def score(
        self,
        model: str,
        data_set: str,
        out: Path | str,
        *,
        keep: Sequence[str] = (),
        threshold: float | str | None = None,
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        accept: Sequence[str] = (),
    ) -> None:
        if Path(out).suffix.lower() != ".csv":
            raise InvalidArgument(f"the server sends scores as CSV, but {out} does not end in .csv")
        options: dict[str, Any] = {"keep": [keep] if isinstance(keep, str) else keep}
        if threshold is not None:
            options["threshold"] = str(threshold)
        hints = {"read_as": read_as, "missing": missing, "real": real}
        options |= {name: values for name, values in hints.items() if values}
        with accepting(accept):
            reply = await self._session.call("models.score", model=model, data_set=data_set, **options)
        for note in self._session.connection.parse(list[str], reply.get("notes")):
            self._session.say(note)
        with atomic_write(Path(out), mode=PRIVATE) as file:
            file.write(self._session.connection.parse(str, reply.get("csv")).encode())

    @cached_property
    def _downloads(self) -> Path:
        """A private folder that lasts as long as this object."""
        folder = tempfile.mkdtemp(prefix="lepton-models-")
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        return Path(folder)

    async def _job_of(self, model: str) -> Job:
        job: Job = await self._session.call("jobs.get", job=model.partition("/")[0])
        return job

    async def _file_of(self, model: Path | str) -> tuple[Path, ModelVersion | None]:
        """A download counts as a model file: none of the member's rows are here."""
        if is_model_file(model):
            return Path(model), None
        id_, version = await self._find(str(model))
        name = f"{id_.hex()}/{version['training_round']}"
        path = self._downloads / f"{id_.hex()[:16]}-{int(version['training_round'])}.safetensors"
        with atomic_write(path) as file:
            await self._session.connection.download("models.download", {"model": name}, file, MODEL_FILE_BYTES_MAX)
        if await run_in_thread(lambda: digest_of(path)) != version["model"]:
            raise RemoteError(f"the download of model {model} does not have the SHA-256 on the ledger; try again")
        require_job_model(await self._job_of(name), path)
        return path, None


@remote("programs", inherits=("try_out",))
class RemotePrograms(Programs):
    """The programs of jobs. `which` is a job's id or a unique prefix."""

    _session: RemoteSession

    async def get(self, which: Path | str) -> Program:
        return await self._program("programs.get", which)

    async def allow(self, which: Path | str) -> Program:
        return await self._program("programs.allow", which)

    def is_allowed(self, program: Program) -> bool:
        """Whether the member allowed the program when `get` or `allow` last returned it."""
        return self._is_allowed.get(program.source, False)

    @cached_property
    def _is_allowed(self) -> dict[str, bool]:
        return {}

    async def _program(self, method: str, which: Path | str) -> Program:
        job = await self._session.call("jobs.get", job=which)
        if (program := JobSpec.from_json(job["recipe"]).program) is None:
            raise InvalidArgument(f"job {which} has no custom program")
        # The prefix as it was given: the server rejects it if another job has taken it since the review.
        reply = await self._session.call(method, job=which)
        self._is_allowed[reply["source"]] = reply["allowed"]
        return program.model_copy(update={"source": reply["source"]})


@remote("model_cards")
class RemoteModelCards(ModelCards):
    """Model cards, without results on the member's own rows."""


@remote("privacy")
class RemotePrivacy(Privacy):
    """What approving a job would charge to a privacy budget."""
