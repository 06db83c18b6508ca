"""Does for commands what runs a program, in a process of its own that is confined: trying a job, using a model."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar

from pydantic import TypeAdapter, ValidationError

from node.base.errors import describe_errors
from node.base.ports import LearnerError
from node.base.types import Digest
from node.learning.evaluation.dry_run import TRIAL, Trial
from node.learning.spec.modelfile import open_model
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import ExportAnswer, JsonAnswer

_PREDICTIONS: Final[TypeAdapter[list[Any]]] = TypeAdapter(list[float] | list[dict[str, float]])
_JOB: Final = Digest(bytes(32))
"""Each call has a process of its own, so any name will do."""

T = TypeVar("T")


def first_parameters(learner: ProcessLearner, recipe: bytes) -> bytes:
    """The file of the first parameters that a recipe's program leads to here. Raises `LearnerError`."""
    return _run(learner, learner.start(_JOB, recipe))


def try_program(
    learner: ProcessLearner, recipe: bytes, data: Path, rounds: int, progress: Callable[[int], None]
) -> Trial:
    """See `trial.try_job`."""
    request = {"do": "try", "rounds": rounds}
    asked = learner.ask(_JOB, request, [recipe], JsonAnswer, lambda line: progress(int(line)), data)
    _, (found,) = _run(learner, asked)
    return _checked(TRIAL, found)


def predict(
    learner: ProcessLearner,
    file: bytes,
    data: Path,
    note: Callable[[str], None],
    *,
    accepted: Collection[str] = (),
    read_as: Sequence[str] = (),
) -> list[Any]:
    """See `predict.predict`."""
    preparation, _ = open_model(file)
    request = {"do": "predict", "accepted": list(accepted), "read_as": list(read_as)}
    done, (found,) = _run(learner, learner.ask(_JOB, request, [preparation, file], JsonAnswer, data=data))
    for line in done.notes:
        note(line)
    return _checked(_PREDICTIONS, found)


def export(learner: ProcessLearner, file: bytes, data: Path | None) -> bytes:
    """See `onnxfile.write_onnx`."""
    preparation, _ = open_model(file)
    _, (found,) = _run(learner, learner.ask(_JOB, {"do": "export"}, [preparation, file], ExportAnswer, data=data))
    return found


def _run(learner: ProcessLearner, asked: Awaitable[T]) -> T:
    async def until_done() -> T:
        try:
            return await asked
        finally:
            await learner.close_all()

    return asyncio.run(until_done())


def _checked(form: TypeAdapter[T], found: bytes) -> T:
    """A program may have taken the process over: what it says is read as a stranger's word."""
    try:
        return form.validate_json(found)
    except ValidationError as error:
        raise LearnerError(
            f"The process that ran the program gave no usable answer: {describe_errors(error)}."
        ) from error
