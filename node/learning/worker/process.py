"""The learning process of one job: reads requests from stdin, answers on stdout, and stays warm in between.

A `LearnerError` is answered in words; anything else ends the process with a traceback on stderr, which the daemon's
side puts into words and replaces by a new process at the next request.
"""

import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

import torch

from node.base.ports import LearnerError
from node.learning.data.examples import read_rows
from node.learning.data.features import Matrix, to_train_on
from node.learning.data.holdout import set_apart
from node.learning.data.ranges import unlike_others
from node.learning.data.summary import summarise
from node.learning.data.table import Floats, Rows
from node.learning.evaluation.dry_run import TRIAL, try_job
from node.learning.evaluation.predict import evaluate_rows, predict
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing, write_preprocessing
from node.learning.spec.recipe import Recipe, canonical_json, parse_recipe
from node.learning.spec.statistics import combine
from node.learning.training.model import train
from node.learning.training.start_model import first_parameters, prepare_from
from node.programs.framing import FrameError
from node.programs.serving import Answer, connect, limit_memory

REQUESTS_WAITING_MAX: Final = 1

_FileVersion = tuple[str, int, int]
"""A file's path, size and modification time."""


@dataclass(frozen=True, slots=True)
class _Warm:
    """The last training rows in numbers, and what they were made from."""

    made_from: tuple[bytes, _FileVersion]
    preparation: Preprocessing
    features: Matrix
    labels: Floats
    weights: Floats | None
    held_out: Rows | None
    """Those that the model is judged by; None if the recipe holds out none."""


class Child:
    """Answers requests; keeps the rows of the last training warm."""

    def __init__(self, answer: Answer) -> None:
        self._answer = answer
        self._warm: _Warm | None = None
        self._loaded: tuple[tuple[Recipe, _FileVersion], Rows] | None = None
        """The rows as they were read, from the job's approval until its first training round."""

    def serve(self, header: dict[str, Any], parts: list[bytes]) -> None:
        """Answer one request."""
        try:
            match header["do"]:
                case "statistics":
                    data = Path(header["data"])
                    loaded = self._load(parse_recipe(parts[0]), data)
                    self._answer(*summarise(parts[0], data, _split_key(header), loaded))
                case "start":
                    self._answer({"kind": "done"}, [first_parameters(parse_recipe(parts[0]))])
                case "prepare":
                    self._prepare(parts[0], parts[1], dict(zip(header["orgs"], parts[2:], strict=True)))
                case "load":
                    self._rows(parts[0], Path(header["data"]), _split_key(header))
                    self._answer({"kind": "done"}, [])
                case "train":
                    self._train(header, parts[0], parts[1])
                case "judge":
                    warm = self._rows(parts[0], Path(header["data"]), _split_key(header))
                    self._answer({"kind": "done", "judged": _judged(warm, parts[1])}, [])
                case "try":
                    self._try(header, parts[0])
                case "predict":
                    self._predict(header, parts[1])
                case "export":
                    self._export(header, parts[1])
                case other:
                    raise FrameError(f"there is no request {other}")
        except LearnerError as error:
            self._answer({"kind": "error", "reason": str(error)}, [])

    def _prepare(self, recipe: bytes, start: bytes, blobs: dict[Any, bytes]) -> None:
        declared = parse_recipe(recipe)
        scaling = combine(declared, blobs)
        preparation, initial = prepare_from(declared, scaling, start)
        parts = [write_preprocessing(preparation), initial]
        self._answer(
            {"kind": "done", "length": preparation.length, "notes": [*scaling.notes, *unlike_others(declared, blobs)]},
            parts,
        )

    def _train(self, header: dict[str, Any], preparation: bytes, base: bytes) -> None:
        warm = self._rows(preparation, Path(header["data"]), _split_key(header))
        judged = _judged(warm, base)
        parameters, loss = train(
            warm.preparation,
            base,
            warm.features,
            warm.labels,
            warm.weights,
            training_round=header["training_round"],
            stream=header["org"],
            progress=lambda line: self._answer({"kind": "progress", "line": line}, []),
        )
        self._answer({"kind": "done", "loss": loss, "judged": judged}, [parameters])

    def _try(self, header: dict[str, Any], recipe: bytes) -> None:
        def progress(training_round: int) -> None:
            self._answer({"kind": "progress", "line": str(training_round)}, [])

        trial = try_job(recipe, Path(header["data"]), header["rounds"], progress)
        self._answer({"kind": "done"}, [TRIAL.dump_json(trial)])

    def _predict(self, header: dict[str, Any], model: bytes) -> None:
        notes: list[str] = []
        found = predict(
            model, Path(header["data"]), notes.append, accepted=header["accepted"], read_as=header["read_as"]
        )
        self._answer({"kind": "done", "notes": notes}, [canonical_json(found)])

    def _export(self, header: dict[str, Any], model: bytes) -> None:
        # Imported here, because onnx is an optional dependency.
        from node.learning.export.onnxfile import write_onnx

        self._answer({"kind": "done"}, [write_onnx(model, Path(header["data"]) if "data" in header else None)])

    def _rows(self, preparation: bytes, data: Path, split_key: bytes) -> _Warm:
        """The rows as features; read again only if the file or the preparation is another."""
        made_from = (preparation, _version_of(data))
        if self._warm is None or self._warm.made_from != made_from:
            plan = read_preprocessing(preparation)
            rows, held_out = set_apart(plan.recipe, self._load(plan.recipe, data), data, split_key)
            self._loaded = None
            self._warm = _Warm(made_from, plan, *to_train_on(plan, rows), held_out)
        return self._warm

    def _load(self, recipe: Recipe, data: Path) -> Rows:
        """Read the rows unless they are cached: a program's `load_data` may take minutes."""
        key = (recipe, _version_of(data))
        if self._loaded is None or self._loaded[0] != key:
            self._loaded = None  # free the old rows first
            self._loaded = (key, read_rows(recipe, data, labelled=True))
        return self._loaded[1]


def _version_of(data: Path) -> _FileVersion:
    try:
        facts = data.stat()
    except OSError as error:
        raise LearnerError(f"{data} cannot be read: {error.strerror}.") from error
    return str(data), facts.st_size, facts.st_mtime_ns


def _split_key(header: dict[str, Any]) -> bytes:
    return bytes.fromhex(header.get("split_key", ""))


def _judged(warm: _Warm, parameters: bytes) -> dict[str, Any] | None:
    """How good a model is on the held-out rows, as the answer has it."""
    if warm.held_out is None or not warm.held_out.count:
        return None
    return asdict(evaluate_rows(warm.preparation, parameters, [warm.held_out]))


def main() -> None:
    """Serve until stdin closes."""
    if len(sys.argv) > 1:
        limit_memory(int(sys.argv[1]) << 20)
    torch.set_num_threads(1)
    requests, answer = connect(REQUESTS_WAITING_MAX)
    child = Child(answer)
    for header, parts in requests:
        child.serve(header, parts)
