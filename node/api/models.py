"""Models that jobs made: what they are, and what they predict."""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, cast

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import ModelVersion
from node.app.tasks.allowlist import own_learner
from node.base.atomic_files import draft_of
from node.base.types import Digest
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, open_model
from node.learning.spec.recipe import program_in


@dataclass(frozen=True, slots=True)
class Model:
    """A model file, opened."""

    path: Path
    digest: str
    """The SHA-256 of the file."""
    parameters: int
    preparation: dict[str, Any]
    """The columns that it takes, and how their values are scaled."""
    version: ModelVersion | None
    """What the job's members know of it; None for a file that was named itself."""


@dataclass(frozen=True, slots=True)
class Predictions:
    """A model's answers for the rows of a file."""

    answers: list[Any]
    """One for each row: the probability of 1, each class's probability by its name, or a number."""
    columns: dict[str, list[Any]]
    """The answers as columns that may stand beside the rows. `LABEL_probability_CLASS` is one class's probability."""
    meanings: dict[str, str] = field(default_factory=dict)
    """What each of `columns` means."""

    def write(self, data: Path | str, out: Path | str, *, read_as: Sequence[str] = ()) -> tuple[str, ...]:
        """Write the rows of `data` with the predictions to a .csv, .xlsx or .parquet file. Returns notes about it."""
        from node.learning.evaluation.predict import write_beside

        return write_beside(self.columns, Path(data), Path(out), read_as)


class Models:
    """Models. `3f9a` names the result of the job whose id begins so, `3f9a/7` the model of its training round 7.

    Methods also take the path of a model file where they don't change the member's own.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def show(self, model: Path | str) -> Model:
        """Open a model, named as this class says, or a file."""
        path, version = await self._file_of(model)
        content = await run_in_thread(lambda: _read(path))
        preparation, parameters = open_model(content)
        digest = hashlib.sha256(content).hexdigest()
        return Model(path, digest, len(parameters) // 4, json.loads(preparation), version)

    async def predict(
        self, model: Path | str, data: Path | str, *, accept_range: Sequence[str] = (), read_as: Sequence[str] = ()
    ) -> Predictions:
        """One answer for each row of a file with the job's columns, in the rows' order.

        `accept_range` names columns that are right although they lie far outside the expected range.
        """
        # They load torch, which neither the daemon nor other calls may.
        from node.learning.evaluation.predict import columns_of, meanings_of
        from node.learning.evaluation.predict import predict as answers_of
        from node.learning.worker import one_shot

        path, _ = await self._file_of(model)

        def predicted() -> Predictions:
            content = _read(path)
            answer = answers_of
            if program_in(open_model(content)[0]) is not None:
                answer = partial(one_shot.predict, own_learner(self._session.folder))
            found = answer(content, Path(data), self._session.say, accepted=accept_range, read_as=read_as)
            return Predictions(found, columns_of(found, content), meanings_of(content))

        return await run_in_thread(predicted)

    async def export(self, model: Path | str, out: Path | str, *, data: Path | str | None = None) -> None:
        """Write a model with its preparation as ONNX. Needs the extra `onnx`.

        A program that reads its data itself needs some as `data`; only their shape gets into the file.
        """
        if not all(map(find_spec, ("onnx", "onnxscript"))):
            raise InvalidArgument(
                "this needs the packages onnx and onnxscript: install Lepton with its extra, as pip install '.[onnx]'"
            )
        # They load torch, which neither the daemon nor other calls may.
        from node.learning.export.onnxfile import write_onnx
        from node.learning.worker import one_shot

        path, _ = await self._file_of(model)

        def exported() -> bytes:
            content = _read(path)
            if program_in(open_model(content)[0]) is None:
                return write_onnx(content)
            return one_shot.export(own_learner(self._session.folder), content, None if data is None else Path(data))

        graph = await run_in_thread(exported)
        with draft_of(Path(out), mode=0o666) as file:
            file.write(graph)

    async def restore(self, model: str) -> Path:
        """Bring back a model that is not in the member's folder any more, from the job's other participants."""
        id_, found = await self._find(model)
        return Path(await self._session.client.restore_model(id_, found["training_round"]))

    async def remove(self, model: str) -> Path:
        """Delete a model from the member's folder. Returns where it was."""
        id_, found = await self._find(model)
        return Path(await self._session.client.remove_model(id_, found["training_round"]))

    async def list(self, job: str) -> list[ModelVersion]:
        """The models of a job's newest training rounds, the oldest first."""
        return cast("list[ModelVersion]", await self._session.client.models(await self._session.find("job", job)))

    async def _file_of(self, model: Path | str) -> tuple[Path, ModelVersion | None]:
        if isinstance(model, Path) or str(model).endswith(".safetensors"):
            return Path(model), None
        _, found = await self._find(model)
        if found["path"] is None:
            raise InvalidArgument(f"this model is not in the member's folder any more: lepton model restore {model}")
        return Path(found["path"]), found

    async def _find(self, model: str) -> tuple[Digest, ModelVersion]:
        job, _, round_ = model.partition("/")
        id_ = await self._session.find("job", job)
        for found in await self.list(id_.hex()):
            if str(found["training_round"]) == round_ if round_ else found["is_result"]:
                return id_, found
        raise InvalidArgument(f"the job has no such model: lepton model list {job}")


def _read(path: Path) -> bytes:
    try:
        # Whoever handed it over may have made a file of terabytes that takes no room on a disk.
        if path.stat().st_size > MODEL_FILE_BYTES_MAX:
            raise InvalidArgument(f"{path} has more than {MODEL_FILE_BYTES_MAX >> 20} MiB: that is no model")
        return path.read_bytes()
    except OSError as error:
        raise InvalidArgument(f"cannot read the model {path}: {error.strerror}") from error
