"""The `[aggregation]` and `[privacy]` tables of a job file.

A key that resembles one of their settings, but is elsewhere, gets an error that names the right table.
"""

import math
import re
from collections import Counter
from collections.abc import Container, Iterator, Mapping
from difflib import get_close_matches
from typing import Any, Final, Literal, Self

from pydantic import Field, field_validator, model_validator

from node.base.limits import MAX_UPDATE_DEFAULT
from node.base.messages import Message
from node.edge.rpc import shapes
from node.learning.spec.families import Family, Feature
from node.learning.spec.fields import StrictModel
from node.learning.spec.settings import SCRIPT_PRIVACY, PrivacySettings
from node.ledger.contracts.training import PARTICIPANTS_MAX, Aggregation, Rule, quorum
from node.ledger.contracts.training.aggregation import OptimizerTerm
from node.ledger.contracts.training.types import WEIGHT_CAP_PERMILLE_MAX
from node.ledger.contracts.training.validation import SECURE_MINIMUM

FULL_WIDTH_VALUES_MAX: Final = 2_500_000
"""10 MB in float32. A secure job with a larger model defaults to narrow updates."""
EIGHT_BITS_PARTICIPANTS_MAX: Final = 4
"""Each participant adds rounding noise. At 8 bits, these add about 5% of the average update."""

WEIGHT_CAPS_PERMILLE: Final = {"capped": 1_500, "rows": WEIGHT_CAP_PERMILLE_MAX, "equal": 1_000}
"""The ledger's weight cap for each `weighting`."""

_SIMILARITY_MIN: Final = 0.8
_GENERAL_SETTINGS: Final = ("secure", "rule", "max_byzantine", "bits", "max_update", "weighting")
"""The settings of `[aggregation]` that don't belong to the server optimizer."""


class AggregationTable(StrictModel):
    """The `[aggregation]` table. A mistyped, misplaced or incompatible setting is an error."""

    secure: bool | Literal["auto"] = "auto"
    """Secure aggregation. `"auto"` is on with 3 or more participants, unless another setting rules it out.

    Needs a `minimum` and a `start_with` of at least 3, and excludes robust rules. If a job of 3 or more
    has neither masks nor a robust rule, each participant must approve it with `--accept updates-unmasked`.
    """
    rule: Literal["fedavg", "trimmed_mean", "median"] = "fedavg"
    """How updates are combined. `trimmed_mean` and `median` are robust rules."""
    max_byzantine: int | None = Field(default=None, ge=1, le=PARTICIPANTS_MAX)
    """f, the number of malicious participants that a robust rule tolerates. Default: (participants - 1) // 3.

    Needs 3f + 1 participants and a `minimum` of 2f + 1.
    """
    bits: Literal[8, 12, 16, 32] | None = None
    """The width of a value in updates and sums, except for buffers and small tensors. 32 is full precision.

    A secure job of more than 2.5 million values that is not private defaults to 8, or to 12 above 4 participants.
    Other jobs default to 32. Setting 8 turns masks off unless `secure = true`, and 12 needs them. `[privacy]` excludes
    12, 16, and 8 with masks.
    """
    max_update: float | None = Field(default=None, ge=1e-6, le=1e6)
    """In secure and private jobs, the largest change of one value in a round. Default: 4.

    Larger changes are clipped. The step size is 2⁻²¹ of the smallest power of two that is at least this large. In other
    jobs, a value above 4 widens the first round's range, and later ranges follow the updates.
    """
    momentum: float = Field(default=0.0, ge=0, le=0.999999)
    """Server momentum (FedAvgM): adds this share of the previous round's change to the new model, except for
    buffers. With a `server_optimizer`, only `sgd` has it."""
    weighting: Literal["capped", "rows", "equal"] = "capped"
    """Each participant's weight in the average. `capped` follows its rows, up to 1.5 times an equal share.

    Robust rules have equal weights.
    """
    server_optimizer: str | None = None
    """`"sgd"`, `"adam"`, `"yogi"` or `"adagrad"`, which takes each round's average change as its negative gradient.

    Buffers bypass it. Default: `"sgd"` with `server_learning_rate` or `nesterov`, else none.
    """
    server_learning_rate: float | None = None
    """The server optimizer's learning rate. Default: 1 for `sgd`, 0.01 for `adam` and `yogi`, 0.1 for `adagrad`."""
    nesterov: bool | None = None
    """For `sgd`: use Nesterov momentum, as DiLoCo does. Default: false."""
    beta_1: float | None = None
    """For `adam` and `yogi`: the decay of the first moment. Default: 0.9."""
    beta_2: float | None = None
    """For `adam` and `yogi`: the decay of the second moment. Default: 0.99."""
    tau: float | None = None
    """For `adam`, `yogi` and `adagrad`: added to the root of the second moment. Default: 0.001."""
    bias_correction: bool | None = None
    """For `adam`: scale the learning rate in early rounds, as Flower's `FedAdam` does. Default: false."""

    @field_validator("secure", mode="before")
    @classmethod
    def _check_secure(cls, value: object) -> object:
        if not isinstance(value, bool) and value != "auto":
            raise ValueError('must be true, false or "auto"')
        return value

    @field_validator("bits", mode="before")
    @classmethod
    def _check_bits(cls, value: object) -> object:
        if type(value) is not int or value not in (8, 12, 16, 32):
            raise ValueError("must be 8, 12 or 16, or 32 for full precision")
        return value

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.secure is True and self.conflict:
            raise ValueError(
                f"secure = true cannot be combined with {self.conflict}, which needs the values that masks hide; "
                "remove one of them"
            )
        if self.max_byzantine is not None and self.rule == "fedavg":
            raise ValueError(
                'max_byzantine needs rule = "trimmed_mean" or "median": FedAvg tolerates no malicious member'
            )
        if self.rule != "fedavg" and "weighting" in self.model_fields_set and self.weighting != "equal":
            raise ValueError(f"{self.conflict} gives all members equal weights; remove weighting")
        _ = self.optimizer
        return self

    @property
    def optimizer(self) -> OptimizerTerm | None:
        """The server optimizer. `momentum` alone needs none: it selects FedAvgM, which keeps no state."""
        settings = self.model_dump(exclude={*_GENERAL_SETTINGS, "server_optimizer"}, exclude_defaults=True)
        if self.server_optimizer is None and settings.keys() <= {"momentum"}:
            return None
        # Imported lazily: it loads NumPy.
        from node.learning.spec.server_optimizers import term_of

        return term_of("sgd" if self.server_optimizer is None else self.server_optimizer, settings)

    def require_features(self, family: Family) -> None:
        """Raise `ValueError` if models of this family cannot use one of the settings."""
        for feature, is_used in (
            (Feature.ROBUST_RULE, self.rule != "fedavg"),
            (Feature.BITS, self.bits),
            (Feature.MOMENTUM, self.momentum),
            (Feature.SERVER_OPTIMIZER, self.optimizer),
            (Feature.WEIGHTING, "weighting" in self.model_fields_set and self.weighting != "rows"),
            (Feature.MAX_UPDATE, self.max_update),
        ):
            if is_used:
                family.require(feature, ValueError, rule=self.conflict)

    @property
    def update_limit(self) -> float:
        """`max_update`, or its default."""
        return self.max_update or MAX_UPDATE_DEFAULT

    @property
    def first_exponent(self) -> int:
        """That of the first round's range. The ledger replaces it in secure and private jobs."""
        return math.ceil(math.log2(max(self.update_limit, MAX_UPDATE_DEFAULT)))

    @property
    def conflict(self) -> str:
        """The setting that needs unmasked values, if any."""
        if self.rule != "fedavg":
            return f'rule = "{self.rule}"'
        return "bits = 8" if self.bits == 8 and self.secure is not True else ""

    def large_model_bits(self, count: int) -> int | None:
        """The default width of a large model in a secure job of `count` participants; None if `bits` is set."""
        if self.bits is not None:
            return None
        return narrow_bits(count)

    def why_unmasked(self, minimum: int | None, start_with: int | None) -> str:
        """The setting that rules out masks, however many participants there are; empty if none does."""
        if self.secure is False:
            return "secure = false"
        for name, value in (("minimum", minimum), ("start_with", start_with)):
            if value is not None and value < SECURE_MINIMUM:
                return f"{name} = {value}"
        return self.conflict

    def terms(self, count: int, *, secure: bool, private: bool) -> Aggregation:
        """The ledger's terms for a job of `count` participants, with the defaults filled in."""
        resolved = {
            "secure": secure,
            "max_byzantine": 0 if self.rule == "fedavg" else self.max_byzantine or (count - 1) // 3,
            "bits": self.bits or 32,
            "max_update": self.update_limit if secure or private else None,
            "momentum": 0 if self.optimizer else self.momentum,
        }
        return aggregation_from_json(self.model_dump() | resolved)


_SETTINGS_OF: Final = {"aggregation": AggregationTable.model_fields, "privacy": PrivacySettings.model_fields}
_ALSO_IN_TRAINING: Final = ("momentum", *SCRIPT_PRIVACY)
_TABLE_OF: Final = {
    **{key: table for table, keys in _SETTINGS_OF.items() for key in (table, *keys) if key not in _ALSO_IN_TRAINING},
    **dict.fromkeys(("secagg", "robust", "byzantine", "trimmed_mean"), "aggregation"),
    **dict.fromkeys(("private", "dp", "eps", "ε", "noise", "noise_multiplier"), "privacy"),
}
"""Words that reveal the intent to protect a job, and the table for each."""
_STRONG_WORDS: Final = frozenset(("aggregation", "secure", "privacy", "epsilon"))
"""These also count as part of a longer name, such as `differential_privacy`."""


def narrow_bits(count: int) -> int:
    """The fewest bits that keep the rounding noise of `count` participants' masked updates small."""
    return 8 if count <= EIGHT_BITS_PARTICIPANTS_MAX else 12


def aggregation_as_json(aggregation: Aggregation) -> shapes.Aggregation:
    """The aggregation terms in the units of a job file."""
    return {
        "secure": aggregation.secure,
        "rule": aggregation.rule.name.lower(),
        "max_byzantine": aggregation.max_byzantine,
        "bits": aggregation.bits,
        "max_update": aggregation.max_update_billionths / 1e9 or None,
        "momentum": aggregation.momentum_millionths / 1e6,
    }


def aggregation_from_json(document: Mapping[str, Any]) -> Aggregation:
    """The inverse of `aggregation_as_json`."""
    return Aggregation(
        secure=document["secure"],
        rule=Rule[document["rule"].upper()],
        max_byzantine=document["max_byzantine"],
        bits=document["bits"],
        max_update_billionths=round((document["max_update"] or 0) * 1e9),
        momentum_millionths=round(document["momentum"] * 1e6),
    )


def explain_unknown(table: str, key: str) -> str:
    """Why a table cannot have this key, and what to do."""
    if (table, key) == ("privacy", "rounds"):
        return Message.of("[privacy] has no `rounds`: epsilon covers all of the job's rounds")
    if (other := _TABLE_OF.get(key, table)) != table:
        return Message.of("`{name}` belongs in the top-level [{table}] table", name=f"{table}.{key}", table=other)
    template = "[{table}] has no setting `{key}`; its settings are {settings}"
    return Message.of(template, table=table, key=key, settings=", ".join(_SETTINGS_OF[table]))


def check_placement(job: Mapping[str, Any], known: Container[str]) -> None:
    """Raise `ValueError` if a protection setting is mistyped or outside its table. `known` lists the valid fields."""
    recipe, members = job.get("recipe"), job.get("members")
    # The recipe rejects unknown keys itself, but without saying where they belong.
    suspects = [f"recipe.{name}" for name in recipe if name in _TABLE_OF] if isinstance(recipe, dict) else []
    if isinstance(members, dict):
        # In TOML, a line at the end of the file belongs to the last table. Members have file names as values.
        suspects += [f"members.{name}" for name, file in members.items() if not isinstance(file, str) or file == "auto"]
    suspects += _paths({name: value for name, value in job.items() if name not in known})
    for path in suspects:
        if (table := _intended_table(path.rpartition(".")[2])) is not None:
            raise ValueError(
                f"`{path}` looks like a mistyped or misplaced setting, and would leave the job unprotected; "
                f"such settings belong in the top-level [{table}] table"
            )
    for name, file in members.items() if isinstance(members, dict) else ():
        if not isinstance(file, str):
            raise ValueError(f"`members.{name}` must be a file's name; if it is a setting, move it above [members]")


def reject_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """An `object_pairs_hook` that raises `ValueError` if a JSON object repeats a protection setting."""
    for name, count in Counter(name for name, _ in pairs).items():
        if count > 1 and name in _TABLE_OF:
            raise ValueError(f"`{name}` appears more than once")
    return dict(pairs)


def default_minimum(aggregation: Aggregation, count: int) -> int:
    """The default for `minimum`: a quorum in secure and robust jobs; otherwise half, but two if there are that many."""
    if aggregation.secure or aggregation.is_robust:
        return quorum(count)
    return max(min(count, 2), count // 2)


def _paths(value: Any, prefix: str = "") -> Iterator[str]:
    """The dotted paths of all keys, at any depth."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield f"{prefix}{name}"
            yield from _paths(item, f"{prefix}{name}.")
    elif isinstance(value, list):
        for item in value:
            yield from _paths(item, prefix)


def _intended_table(name: str) -> str | None:
    words = re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).casefold())
    # `weighting` resembles the recipe's `weight`, which has its own advice.
    candidates = [key for key in _TABLE_OF if key != "weighting" or name == key]
    matches = get_close_matches("_".join(words), candidates, n=1, cutoff=_SIMILARITY_MIN)
    for word in words:
        matches += get_close_matches(word, _STRONG_WORDS, cutoff=_SIMILARITY_MIN)
    return _TABLE_OF[matches[0]] if matches else None
