"""`JobSpec`: the only reader of a job's encoded recipe.

The ledger accepts any bytes as a recipe. Code that runs or approves a job uses `JobSpec.parse`, which rejects an
invalid one. Lists, pages and security checks use `JobSpec.of`, which reads each part on its own: an unknown field,
such as one from a newer release, hides neither the job nor its program and privacy settings.
"""

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, Final, Protocol

from pydantic import ValidationError

from node.base.documents import read_json
from node.base.errors import describe_errors
from node.base.ml.ports import LearnerError
from node.base.ml.selection import Selection, selection_of
from node.base.sandbox.bundle import SOURCE_BYTES_MAX
from node.base.text import unsafe_character
from node.learning.spec.evaluation import EvaluationSettings
from node.learning.spec.families import FAMILIES, FEDAVG, INITIAL_ARRAYS, TABULAR, Family, family_of_kind
from node.learning.spec.fields import StrictModel
from node.learning.spec.models import Program
from node.learning.spec.recipe import RECIPE_BYTES_MAX, Recipe, canonical_json
from node.learning.spec.settings import UNUSED_TRAINING, Privacy, Start, Training
from node.learning.spec.site_arguments import NOT_PRIVATE, ONLY_SCRIPTS, Declared, SiteArgumentError, checked_choices
from node.learning.spec.split_rule import explicit_held_out
from node.learning.spec.sums import Sum
from node.learning.spec.time_limit import TimeLimit
from node.learning.spec.trees import Trees

SPECS_CACHED_MAX: Final = 32
_WITH_SOURCE_BYTES_MAX: Final = 4 * SOURCE_BYTES_MAX
"""Limit on a recipe that includes an off-ledger source, which JSON escapes."""


class _Terms(Protocol):
    @property
    def recipe(self) -> bytes: ...


class _Job(Protocol):
    """A job's record or proposal. Workers import this module, and must not load the ledger's contracts."""

    @property
    def terms(self) -> _Terms: ...


@dataclass(frozen=True)
class JobSpec:
    """A job's recipe. Each part is parsed on first use and shared between callers, who must not modify it."""

    encoded: bytes
    """The recipe as JSON, which need not be canonical."""

    @staticmethod
    def of(job: _Job) -> JobSpec:
        """The spec of a job or proposal, even an invalid one. Callers share one cached instance."""
        return JobSpec.lenient(job.terms.recipe)

    @staticmethod
    def parse(recipe: bytes) -> JobSpec:
        """Parse a recipe. Raises `LearnerError`, which lists the invalid fields.

        The recipe of another algorithm only has to be an unambiguous JSON object. That algorithm validates its fields.
        """
        spec = JobSpec.lenient(recipe)
        if spec.is_training:
            _ = spec.recipe
        else:
            spec._require_size()
            if spec.is_ambiguous:
                raise LearnerError("Invalid recipe: it has a duplicate key or is not plain UTF-8 JSON.")
        return spec

    @staticmethod
    @lru_cache(maxsize=SPECS_CACHED_MAX)
    def lenient(recipe: bytes) -> JobSpec:
        """Accept any bytes. Only `recipe` raises an error if they are invalid."""
        return JobSpec(recipe)

    @staticmethod
    def from_json(recipe: Any) -> JobSpec:
        """Like `lenient`, for decoded JSON, such as the `recipe` of `lepton job show --json`."""
        return JobSpec.lenient(json.dumps(recipe, sort_keys=True, separators=(",", ":")).encode())

    @staticmethod
    def within(document: bytes) -> JobSpec:
        """Like `lenient`, for an encoded preprocessing, which contains its recipe. Also accepts a recipe itself."""
        try:
            return JobSpec.from_json(JobSpec(document)._fields["recipe"])
        except KeyError, RecursionError:
            return JobSpec.lenient(document)

    @cached_property
    def algorithm(self) -> str:
        """The name of the algorithm that runs the job. It may be one that this release doesn't have."""
        name = self._fields.get("algorithm")
        return name if isinstance(name, str) else family_of_kind(self._kind).algorithm

    @cached_property
    def family(self) -> Family:
        """The family of the model, or `TABULAR` if there is none. An invalid program has no loop of its own."""
        # A recipe that names the algorithm of a family has that family's restrictions, whatever its model.
        for family in FAMILIES.values():
            if FEDAVG != family.algorithm == self._fields.get("algorithm"):
                return family
        family = family_of_kind(self._kind) if self.program is None else self.program.family
        return family if family.algorithm in (FEDAVG, self.algorithm) else TABULAR

    @property
    def is_training(self) -> bool:
        """Whether the job trains a model, and so has a `Recipe`."""
        return self.algorithm == self.family.algorithm

    @property
    def is_evaluation(self) -> bool:
        """Whether the job only scores a finished model. It has that model's `Recipe`, so `is_training` is true too."""
        return self.is_training and self._fields.get("evaluation") is not None

    @property
    def is_forecast(self) -> bool:
        """Whether the recipe has a horizon."""
        return self.is_training and self._fields.get("horizon") is not None

    @property
    def corrects_naive_rule(self) -> bool:
        """Whether the recipe is a forecast with `naive`."""
        history = self._fields.get("history")
        return self.is_training and isinstance(history, dict) and history.get("naive") is not None

    @property
    def has_history(self) -> bool:
        """Whether a row's inputs include values of earlier rows."""
        return self.is_training and self._fields.get("history") is not None

    @cached_property
    def evaluation(self) -> EvaluationSettings | None:
        """What an evaluation reports; None for other jobs, or if it is invalid."""
        return self._section(EvaluationSettings, "evaluation") if self.is_training else None

    @cached_property
    def recipe(self) -> Recipe:
        """The validated recipe of a training job. Raises `LearnerError`, also for any other algorithm."""
        self._require_size()
        if not self.is_training:
            raise LearnerError(f"Invalid recipe: the algorithm {self.algorithm[:64]!a} is not supported here.")
        try:
            return Recipe.model_validate_json(self.encoded, context=self.family)
        except ValidationError as error:
            raise LearnerError(f"Invalid recipe: {describe_errors(error)}.") from error

    @cached_property
    def start(self) -> Start | None:
        """The initial model of a training job; None if it is absent or invalid."""
        return self._section(Start, "start") if self.is_training else None

    @cached_property
    def program(self) -> Program | None:
        """The job's program, under any algorithm. None if it is absent, or invalid, in which case it never runs."""
        return self._section(Program, "model")

    @property
    def needed_files(self) -> dict[str, str]:
        """The SHA-256 of each extra file that the program needs, by name.

        A script's initial model is needed only to build the start file, whose tensors or later ones then replace it.
        """
        if self.program is None:
            return {}
        is_replaced = self.family.is_resident and self.start is not None
        unused = self.program.config[INITIAL_ARRAYS] if is_replaced else None
        return {name: digest for name, digest in self.program.files.items() if name != unused}

    @cached_property
    def trees(self) -> Trees | None:
        """The settings of a tree job; None if it is another job, or if they are invalid."""
        return self._section(Trees, "model") if self.is_training and not self.is_evaluation else None

    @property
    def sums(self) -> tuple[Sum, ...]:
        """The sums that a training script declares."""
        return () if self.program is None else self.program.sums

    @property
    def site_arguments(self) -> Declared:
        """The arguments of a training script that each member may set."""
        return {} if self.program is None else self.program.site_arguments

    def checked_site_arguments(self, choices: Sequence[str]) -> tuple[str, ...]:
        """A member's choices, each `NAME=VALUE`, in canonical form. Raises `SiteArgumentError`."""
        if choices and not self.family.is_resident:
            raise SiteArgumentError(f"{ONLY_SCRIPTS}, and this job runs none")
        if choices and self.claims_privacy:
            raise SiteArgumentError(NOT_PRIVATE)
        return checked_choices(self.site_arguments, choices)

    @property
    def computes_sums(self) -> bool:
        """Whether round 0 may compute them. A job that continues a trained model has that model's totals."""
        return bool(self.sums) and (self.start is None or not self.start.rounds)

    @property
    def tree_loss(self) -> str:
        """The name of the loss that a tree job reports: `rmse` or `log_loss`."""
        label = self._fields.get("label")
        return "rmse" if isinstance(label, dict) and label.get("kind") == "numeric" else "log_loss"

    @property
    def is_tree_loss_weighted(self) -> bool:
        """Whether sample weights, class weights or a forecast's scales enter a tree job's pooled losses."""
        trees = self.trees
        class_weights = set() if trees is None else {trees.scale_pos_weight, *trees.class_weights.values()}
        return self.weight_column is not None or self.corrects_naive_rule or bool(class_weights - {1})

    @cached_property
    def privacy(self) -> Privacy | None:
        """The privacy settings, under any algorithm. None if they are absent or invalid; see `claims_privacy`."""
        return self._section(Privacy, "privacy")

    @cached_property
    def time_limit(self) -> TimeLimit | None:
        """The limit on a round's training time. None if it is absent or invalid, or if the job trains nothing."""
        is_timed = self.is_training and not self.is_evaluation and not self.claims_privacy
        return self._section(TimeLimit, "time_limit") if is_timed else None

    @property
    def cutoff_ms(self) -> int | None:
        """The time after which a round may close without a member that still trains. None if it waits for all."""
        limit = self.time_limit
        if limit is None or limit.steps_min is not None:
            return None
        return math.ceil(1000 * limit.seconds)

    @cached_property
    def is_ambiguous(self) -> bool:
        """Whether the recipe is no JSON object, or a person who reviews it could read it differently from a parser."""
        return not isinstance(self.as_json(), dict) or json.detect_encoding(self.encoded) != "utf-8"

    @property
    def claims_privacy(self) -> bool:
        """Whether the recipe has privacy settings, even invalid ones."""
        return self._fields.get("privacy") is not None

    @property
    def chooses_rate(self) -> bool:
        """Whether the job is private, and takes its learning rate from the participants' counts."""
        training = self._section(Training, "training")
        return self.claims_privacy and training is not None and training.learning_rate_max is not None

    @property
    def claims_program(self) -> bool:
        """Whether the model is a program, even an invalid one."""
        return self._kind == "program"

    @property
    def reports_crashes(self) -> bool:
        """Whether approving lets the proposer learn where the program crashes.

        A line could reveal a private row, and an evaluation promises that only scores leave.
        """
        return self.claims_program and not self.claims_privacy and not self.is_evaluation

    @property
    def claims_start(self) -> bool:
        """Whether the recipe names an initial model, even an invalid one."""
        return self._fields.get("start") is not None

    @property
    def is_reproducible(self) -> bool:
        """Whether a program's seeds are public."""
        return bool(self._fields.get("reproducible"))

    @property
    def holds_out(self) -> bool:
        """Whether participants hold out rows to evaluate each round's model."""
        return bool(self._fields.get("held_out"))

    @property
    def has_columns(self) -> bool:
        """Whether the recipe declares input columns."""
        return bool(self._fields.get("columns"))

    @property
    def loads_data(self) -> bool:
        """Whether a program reads the members' files itself, so that Lepton must not interpret them."""
        return self.program is not None and not self.has_columns

    @property
    def placeholders(self) -> tuple[str, ...]:
        """The fields that are there only because a recipe requires them, and that displays omit.

        Any program can claim to have its own loop, so this never includes training settings that a proposer chose.
        """
        if not self.family.owns_loop:
            return tuple(name for name in self.family.inapplicable if name not in self._fields)
        if self._section(Training, "training") != Training.model_validate(UNUSED_TRAINING):
            return ()
        uses_seed = self.is_reproducible and not self.family.is_resident
        has_values = self.has_columns or self._fields.get("label") is not None
        return ("training", *(() if uses_seed else ("seed",)), *(() if has_values else ("columns", "clip")))

    @property
    def has_open_columns(self) -> bool:
        """Whether a column is open. `open_categories.open_columns` says whether members then add to it."""
        return any(column.get("open") for column in self._columns)

    @property
    def split_column(self) -> str | None:
        """The column that decides which rows are held out."""
        split = explicit_held_out(self._fields)
        return _column_name(split.get("latest") if isinstance(split, dict) else split)

    @property
    def weight_column(self) -> str | None:
        """The column of sample weights."""
        return _column_name(self._fields.get("weight"))

    @property
    def ranges(self) -> dict[str, Any]:
        """The range of each input or label that has one, as it was written: integers stay integers."""
        columns = (column for column in (*self._columns, self._fields.get("label")) if isinstance(column, dict))
        return {str(column.get("name")): column["range"] for column in columns if column.get("range")}

    @property
    def units(self) -> dict[str, str]:
        """The unit of each numeric input or label. It is empty if the recipe has none."""
        columns = (column for column in (*self._columns, self._fields.get("label")) if isinstance(column, dict))
        numeric = {_column_name(column.get("name")): column for column in columns if column.get("kind") == "numeric"}
        return {name: str(column.get("unit") or "") for name, column in numeric.items() if name}

    @cached_property
    def selection(self) -> Selection:
        """The metric that selects the best model."""
        return selection_of(self.as_json())

    @cached_property
    def published_selection(self) -> Selection | None:
        """The metric that members publish; None if the job is private or its recipe is not a JSON object."""
        return self.selection if isinstance(self.as_json(), dict) and not self.claims_privacy else None

    def with_source(self, source: str | None) -> bytes:
        """The recipe with the program's source, if it has only its digest. Otherwise it is unchanged."""
        if source is None or self.program is None or self.program.source:
            return self.encoded
        return canonical_json({**self._fields, "model": {**self._fields["model"], "source": source}})

    def for_ledger(self) -> bytes:
        """The recipe without the program's source, if it also has its digest. Otherwise it is unchanged."""
        if self.program is None or self.program.sha256 is None:
            return self.encoded
        model = {name: value for name, value in self._fields["model"].items() if name != "source"}
        return canonical_json({**self._fields, "model": model})

    def as_json(self) -> Any:
        """A new copy of the decoded recipe, for display. None unless it is valid JSON without duplicate keys."""
        try:
            return read_json(self.encoded)
        except ValueError:
            return None

    @cached_property
    def _fields(self) -> dict[str, Any]:
        # This accepts more than the parser of `recipe`, so that no recipe that runs can hide a section.
        try:
            fields = json.loads(self.encoded)
        except ValueError, RecursionError:
            return {}
        return fields if isinstance(fields, dict) else {}

    @property
    def _kind(self) -> object:
        return model.get("kind") if isinstance(model := self._fields.get("model"), dict) else None

    @property
    def _columns(self) -> list[dict[str, Any]]:
        columns = self._fields.get("columns")
        return [column for column in columns if isinstance(column, dict)] if isinstance(columns, list) else []

    def _section[Section: StrictModel](self, model: type[Section], name: str) -> Section | None:
        try:
            return model.model_validate_json(json.dumps(self._fields[name]))
        except KeyError, ValueError, RecursionError:
            return None

    def _require_size(self) -> None:
        size = len(self.encoded)
        program = self.program if RECIPE_BYTES_MAX < size <= _WITH_SOURCE_BYTES_MAX else None
        off_ledger_bytes = 0 if program is None or program.sha256 is None else len(json.dumps(program.source))
        if size - off_ledger_bytes > RECIPE_BYTES_MAX:
            raise LearnerError(f"The recipe has {size} bytes; at most {RECIPE_BYTES_MAX} are allowed.")


def _column_name(value: object) -> str | None:
    # A name with control characters makes the recipe invalid, and must not be printed.
    return value if isinstance(value, str) and not unsafe_character(value) else None
