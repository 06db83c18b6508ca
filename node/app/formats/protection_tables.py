"""The `[aggregation]` and `[privacy]` tables of a job file.

A setting that is ignored would silently remove a protection, so anything that resembles one must be in its place.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from typing import Any, Final, Literal, TypeVar

from pydantic import Field, ValidationError, field_validator

from node.base.errors import describe_errors
from node.learning.spec.fields import StrictModel
from node.learning.spec.recipe import Privacy
from node.ledger.contracts.training import PARTICIPANTS_MAX, Aggregation, Rule, quorum
from node.ledger.contracts.training.validation import SECURE_MINIMUM

TABLES: Final = ("aggregation", "privacy")
AUTO_PARTICIPANTS_MIN: Final = 4
"""With fewer participants, a secure job could not tolerate a dropout."""
MAX_UPDATE: Final = 4.0
"""The default for `max_update`."""
UPGRADE: Final = "needs protocol version 2; to adopt it, run: lepton network upgrade"

_TABLE_OF: Final = {
    **dict.fromkeys(("aggregation", "secure", "rule", "max_byzantine", "bits", "max_update"), "aggregation"),
    **dict.fromkeys(("secagg", "robust", "byzantine", "trimmed_mean"), "aggregation"),
    **dict.fromkeys(("privacy", "private", "epsilon", "delta", "max_grad_norm"), "privacy"),
    **dict.fromkeys(("dp", "eps", "ε", "noise", "noise_multiplier"), "privacy"),
}
"""Words that reveal the intent to protect a job, and the table for each."""
_STRONG_WORDS: Final = frozenset(("aggregation", "secure", "privacy", "epsilon"))
"""These also count as part of a longer name, such as `differential_privacy`."""
_SIMILARITY_MIN: Final = 0.8
_Table = TypeVar("_Table", bound=StrictModel)


class AggregationTable(StrictModel):
    """The `[aggregation]` table."""

    secure: bool | Literal["auto"] = False
    rule: Literal["fedavg", "trimmed_mean", "median"] = "fedavg"
    max_byzantine: int | None = Field(default=None, ge=1, le=PARTICIPANTS_MAX)
    bits: Literal[8] | None = None
    max_update: float | None = Field(default=None, ge=1e-6, le=1e6)
    momentum: float = Field(default=0.0, ge=0, le=0.999999)

    @field_validator("secure", mode="before")
    @classmethod
    def _check_secure(cls, value: object) -> object:
        if not isinstance(value, bool) and value != "auto":
            raise ValueError('must be true, false or "auto"')
        return value

    @field_validator("bits", mode="before")
    @classmethod
    def _check_bits(cls, value: object) -> object:
        if type(value) is not int or value != 8:
            raise ValueError("must be 8; omit it for full precision")
        return value

    @property
    def conflict(self) -> str:
        """The setting that needs unmasked values, if any."""
        if self.rule != "fedavg":
            return f'rule = "{self.rule}"'
        return "" if self.bits is None else f"bits = {self.bits}"


def check_placement(job: Mapping[str, Any], known: frozenset[str]) -> None:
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


def reject_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """An `object_pairs_hook` that raises `ValueError` if a JSON object repeats a protection setting."""
    for name, count in Counter(name for name, _ in pairs).items():
        if count > 1 and name in _TABLE_OF:
            raise ValueError(f"`{name}` appears more than once")
    return dict(pairs)


def read_aggregation(job: Mapping[str, Any]) -> AggregationTable:
    """Parse `[aggregation]`, and check all that doesn't depend on the network. Raises `ValueError`."""
    table = _validate(AggregationTable, "aggregation", _table(job, "aggregation"))
    if table.secure is True and table.conflict:
        raise ValueError(
            f"secure = true cannot be combined with {table.conflict}, which needs the values that masks hide; "
            "remove one of them"
        )
    if table.max_byzantine is not None and table.rule == "fedavg":
        raise ValueError('max_byzantine needs rule = "trimmed_mean" or "median": FedAvg tolerates no malicious member')
    if table.max_update is not None and table.secure is False and "privacy" not in job:
        raise ValueError("max_update applies only to secure and private jobs; remove it, or set secure = true")
    return table


def read_privacy(job: Mapping[str, Any], rounds: int) -> Privacy | None:
    """Parse `[privacy]` for a job with this many rounds. Raises `ValueError`."""
    if "privacy" not in job:
        return None
    table = _table(job, "privacy")
    if "rounds" in table:
        raise ValueError("[privacy] has no `rounds`: epsilon covers all of the job's rounds")
    return _validate(Privacy, "privacy", {**table, "rounds": rounds})


def resolve_secure(table: AggregationTable, count: int, minimum: int | None, *, supported: bool) -> tuple[bool, str]:
    """Decide whether a job of `count` participants is secure. For "auto", also return the reason.

    `supported` says whether the network's protocol version has secure aggregation.
    """
    if isinstance(table.secure, bool):
        return table.secure, ""
    if table.conflict:
        reason = f"{table.conflict} needs the values that masks hide"
    elif count < AUTO_PARTICIPANTS_MIN:
        reason = f"it needs {AUTO_PARTICIPANTS_MIN} participants to tolerate a dropout, and the job has {count}"
    elif minimum is not None and minimum < SECURE_MINIMUM:
        reason = f"it needs a minimum of {SECURE_MINIMUM} contributors, and the job's is {minimum}"
    elif not supported:
        reason = f"it {UPGRADE}"
    else:
        return True, f'secure = "auto": secure aggregation is on, because the job has {count} participants.'
    return False, f'secure = "auto": secure aggregation is off, because {reason}.'


def aggregation_terms(table: AggregationTable, count: int, *, secure: bool, private: bool) -> Aggregation:
    """The ledger's terms for a job of `count` participants, with the defaults filled in."""
    rule = Rule[table.rule.upper()]
    max_byzantine = 0 if rule is Rule.FEDAVG else table.max_byzantine or (count - 1) // 3
    return Aggregation(
        secure=secure,
        rule=rule,
        max_byzantine=max_byzantine,
        bits=table.bits or 32,
        max_update_billionths=round((table.max_update or MAX_UPDATE) * 1e9) if secure or private else 0,
        momentum_millionths=round(table.momentum * 1e6),
    )


def max_update_of(job: Mapping[str, Any]) -> float | None:
    """The limit on updates that a valid job file has in a large enough network; None if it has none."""
    table = read_aggregation(job)
    may_be_secure = table.secure is not False and not table.conflict
    return (table.max_update or MAX_UPDATE) if may_be_secure or "privacy" in job else None


def default_minimum(aggregation: Aggregation, count: int) -> int:
    """The default for `minimum`: a quorum in secure and robust jobs; otherwise half, but two if there are that many."""
    if aggregation.secure or aggregation.is_robust:
        return quorum(count)
    return max(min(count, 2), count // 2)


def _table(job: Mapping[str, Any], name: str) -> dict[str, Any]:
    table = job.get(name, {})
    if not isinstance(table, dict):
        example = 'secure = "auto"' if name == "aggregation" else "epsilon = 4"
        raise ValueError(f"`{name}` must be a table, such as [{name}] with {example}, not {table!r}")
    return table


def _validate(model: type[_Table], name: str, table: dict[str, Any]) -> _Table:
    keys = [key for key in model.model_fields if key != "rounds"]
    for key in sorted(table.keys() - model.model_fields.keys()):
        if (other := _TABLE_OF.get(key, name)) != name:
            raise ValueError(f"`{name}.{key}` belongs in the top-level [{other}] table")
        raise ValueError(f"[{name}] has no setting `{key}`; its settings are {', '.join(keys)}")
    try:
        return model.model_validate(table)
    except ValidationError as error:
        raise ValueError(f"invalid [{name}]: {describe_errors(error)}") from error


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
    matches = get_close_matches("_".join(words), _TABLE_OF, n=1, cutoff=_SIMILARITY_MIN)
    for word in words:
        matches += get_close_matches(word, _STRONG_WORDS, cutoff=_SIMILARITY_MIN)
    return _TABLE_OF[matches[0]] if matches else None
