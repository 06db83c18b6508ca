"""A card's sections on what the participants approved: the model, the terms and the protections.

The ledger does not interpret a recipe, so it may be any bytes, and every field is checked before it is used.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from node.app.documents.modelcard.loops import Loop
from node.app.documents.modelcard.markup import (
    Html,
    digest,
    facts,
    join,
    listed,
    moment,
    note,
    quoted,
    section,
    table,
    tag,
)
from node.base.documents import read_object
from node.base.limits import GROUP_IDS
from node.base.ml.accounting import cost_of, epsilon_of
from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec
from node.learning.spec.split_rule import explicit_held_out
from node.ledger.audit.job_record import DataUse, JobRecord
from node.ledger.contracts.training import Rule
from node.ledger.contracts.training.types import Proposed

USUAL_DELTA: Final = 1e-5
EPSILON_MAX: Final = 1000
_RULES: Final = {Rule.FEDAVG: "FedAvg", Rule.TRIMMED_MEAN: "Trimmed mean", Rule.MEDIAN: "Median"}
_MODELS: Final = {"logistic": "Linear model", "mlp": "Multilayer perceptron", "program": "PyTorch program"}
_OWN_LOOPS: Final = {Loop.FLOWER_APP: "Flower app", Loop.SCRIPT: "Training script"}
_SHOWN_SEPARATELY: Final = ("model", "label", "columns", "training", "held_out", "start", "privacy")

type Narrowing = Callable[[Sequence[tuple[str, str]]], list[tuple[str, str]]]
"""Rewrites the rows on a job's protections for a model that has earlier jobs."""


def recipe_of(record: JobRecord) -> dict[str, Any]:
    """The job's recipe as JSON; empty if it is not a JSON object."""
    return recipe_in(record.proposed)


def recipe_in(proposed: Proposed) -> dict[str, Any]:
    """A proposal's recipe as JSON; empty if it is not a JSON object."""
    try:
        return read_object(proposed.terms.recipe)
    except ValueError:
        return {}


def claims_unit(recipe: Mapping[str, Any]) -> bool:
    """Whether the recipe has a privacy unit, even an invalid one."""
    return as_object(recipe.get("privacy")).get("unit") is not None


def history_names(recipe: Mapping[str, Any]) -> list[str]:
    """The names of the history features, if the recipe is valid."""
    try:
        return [feature.name for feature in JobSpec.from_json(recipe).recipe.derived]
    except LearnerError:
        return []


def counted(record: JobRecord) -> str:
    """What the members' approvals count, in the singular."""
    if not record.privacy_unit:
        return "row"
    return "group" if record.privacy_unit == GROUP_IDS else "person"


def model_section(record: JobRecord, recipe: Mapping[str, Any], loop: Loop) -> Html:
    """The model's architecture, inputs, output and origin."""
    model, columns = as_object(recipe.get("model")), recipe.get("columns")
    kind = as_text(model.get("kind", "unknown"))
    details = settings({key: model[key] for key in model if key not in ("kind", "source", "sha256", "files", "shared")})
    names = [as_text(as_object(column).get("name")) for column in columns] if isinstance(columns, list) else []
    files = (join(quoted(name), " ", digest(as_text(sha256))) for name, sha256 in as_object(model.get("files")).items())
    rows = [
        (
            "Architecture",
            listed(filter(None, (_OWN_LOOPS.get(loop) or _MODELS.get(kind) or quoted(kind), details)), "; "),
        ),
        ("Program digest", _program_digest(model) if kind == "program" else ""),
        ("Program files", listed(files, Html("<br>"))),
        ("Predicts", target(recipe.get("label"))),
        (f"Input columns ({len(names)})", listed(map(_column, names))),
        ("History features", listed(map(_column, history_names(recipe)))),
        ("Values per update", f"{record.job.length:,}"),
        ("Starting point", _start(recipe)),
        ("Preprocessing digest", digest(record.job.preparation or b"")),
    ]
    return section("Model", "proven", facts(rows))


def terms_section(record: JobRecord, recipe: Mapping[str, Any], loop: Loop) -> Html:
    """The terms that every participant approved."""
    proposed, aggregation = record.proposed, record.protection.aggregation
    terms = proposed.terms
    stopping = "" if record.patience is None else f"; stop after {record.patience:,} without improvement"
    momentum = f", server momentum {aggregation.momentum_millionths / 1e6:g}" if aggregation.momentum_millionths else ""
    limit = aggregation.max_update_billionths
    cap = f"{terms.weight_cap_permille / 1000:g} times an equal share"
    omitted = set(_SHOWN_SEPARATELY)
    if loop in _OWN_LOOPS:
        omitted |= {"clip"} if loop is Loop.FLOWER_APP and recipe.get("reproducible") else {"clip", "seed"}
    is_own_split = loop in _OWN_LOOPS and recipe.get("held_out")
    rows = [
        ("Proposed", f"By {proposed.proposer} on {moment(proposed.time_ms)}, in block {proposed.height:,}"),
        ("Approved", _approved(record)),
        ("Rounds", f"Up to {terms.rounds:,}{stopping}"),
        ("Contributors per round", f"At least {terms.minimum}"),
        ("Aggregation", f"{_RULES[aggregation.rule]} of {aggregation.bits}-bit updates{momentum}"),
        ("Server optimizer", _server_optimizer(record)),
        ("Update limit", f"{limit / 1e9:g} per value and round" if limit else ""),
        ("Weight cap", "" if aggregation.is_robust else cap),
        ("Local training", _local_training(as_object(recipe.get("training")), loop)),
        ("Validation", "Defined by the program" if is_own_split else _validation(record, explicit_held_out(recipe))),
        ("Other settings", settings({key: recipe[key] for key in recipe if key not in omitted})),
        ("Recipe digest", digest(hashlib.sha256(terms.recipe).digest())),
    ]
    return section("Terms", "proven", facts(rows))


def protections_section(record: JobRecord, recipe: Mapping[str, Any], narrow: Narrowing) -> Html:
    """Secure aggregation, robust aggregation, differential privacy, and what the job cost each privacy budget."""
    aggregation, minimum = record.protection.aggregation, record.proposed.terms.minimum
    secure = "Off. Participants could see parts of each other's updates."
    if aggregation.secure:
        secure = f"On. Participants saw only sums of at least {minimum} updates, unless {minimum - 1} of them colluded."
    robust = "Off. One malicious participant could have corrupted the model without being detected."
    if aggregation.is_robust:
        faults = aggregation.max_byzantine
        robust = f"On. It tolerates attacks by up to {faults} of the participants; {faults + 1} signed each sum."
    rows = [
        ("Secure aggregation", secure),
        ("Robust aggregation", robust),
        ("Differential privacy", _privacy(record, recipe)),
    ]
    parts = [facts(narrow(rows))]
    if charged := list(_charges(record.uses)):
        headings = ("Data set", "Used by", "δ", "ε of this use", "ε of all jobs", "ε budget")
        parts += [tag("h3", "Privacy budgets"), table(headings, charged, numeric=True)]
    elif record.protection.privacy_cost is not None:
        parts.append(note("No data set had a privacy budget, so the ledger does not add up ε across jobs."))
    parts.append(
        note("The ledger proves that these protections were agreed. Each member applies them on its own machine.")
    )
    return section("Protections", "proven", *parts)


def guarantee(record: JobRecord, recipe: Mapping[str, Any]) -> tuple[float, float] | None:
    """The job's ε and δ; None if it is not private, or if its recipe contradicts the ledger's cost or unit."""
    privacy = recipe.get("privacy")
    if record.privacy_unit is not None and (record.privacy_unit or None) != as_object(privacy).get("unit"):
        return None
    match {"delta": USUAL_DELTA, **as_object(privacy)}:
        case {"epsilon": int() | float() as epsilon, "delta": float(delta), "rounds": int(rounds)}:
            is_valid = 0 < epsilon <= EPSILON_MAX and 0 < delta < 1 and rounds >= record.proposed.terms.rounds
            if is_valid and cost_of(epsilon, delta) == record.protection.privacy_cost:
                factor = record.privacy_cost_factor
                return (epsilon if factor == 1 else epsilon_of(factor * cost_of(epsilon, delta), delta)), delta
    return None


def at_usual_delta(epsilon: float, delta: float) -> tuple[float, float]:
    """The same guarantee with δ at most `USUAL_DELTA`, since a large δ would advertise a small ε for little noise."""
    if delta <= USUAL_DELTA:
        return epsilon, delta
    return epsilon_of(cost_of(epsilon, delta), USUAL_DELTA), USUAL_DELTA


def _approved(record: JobRecord) -> str:
    participants, height = record.proposed.terms.participants, record.job.started
    # Only an early start puts non-participants into `left_out`.
    if dropped := [left.org for left in record.job.left_out if left.org not in participants]:
        return (
            f"By {', '.join(participants)}. As the terms allowed, the proposer started the job in block {height:,} "
            f"without {', '.join(dropped)}, who had not approved it"
        )
    return f"By {', '.join(participants)}; the last approval is in block {height:,}"


def _privacy(record: JobRecord, recipe: Mapping[str, Any]) -> str:
    cost, promised = record.protection.privacy_cost, guarantee(record, recipe)
    if cost is None and recipe.get("privacy") is None:
        return "Off. Nothing bounds what the model reveals about a row."
    if cost is None or promised is None:
        return "No guarantee. The job's privacy terms contradict each other."
    epsilon, delta = promised
    text = f"On. The job spent at most ε = {epsilon:g} at δ = {delta:g} for each {counted(record)}."
    if record.privacy_cost_factor > 1:
        text += " This exceeds the ε in the terms, because a data set was used more than once."
    if delta > USUAL_DELTA:
        text += f" At the usual δ = {USUAL_DELTA:g}, this is ε = {at_usual_delta(epsilon, delta)[0]:g}."
    sentences = [text, privacy_scope(record.privacy_unit)]
    has_program = as_object(recipe.get("model")).get("kind") == "program"
    if has_program:
        sentences.append("This holds only if the program is honest and treats examples independently.")
    if has_program or recipe.get("start") is not None:
        sentences.append("ε excludes whatever the starting model reveals, including what earlier jobs spent on it.")
    return listed(sentences, " ")


def privacy_scope(unit: str | None) -> str:
    """Whom ε protects."""
    if not unit:
        return "The guarantee is weaker for a person with several rows, or a row that is in several data sets or files."
    if unit == GROUP_IDS:
        return "The program's group_ids defines the groups, and nothing proves that a group is a person."
    return join(
        "It covers all of a member's rows that have the same value in the column ",
        _column(unit),
        ". A person who appears at several members, or under several ids, is protected in each place separately.",
    )


def _charges(uses: tuple[DataUse, ...]) -> Iterator[tuple[str, ...]]:
    for use in uses:
        if use.charge is not None:
            delta = USUAL_DELTA if use.budget is None else float(use.budget.delta)
            this_job, all_jobs = (f"{epsilon_of(cost, delta):g}" for cost in (use.charge.cost, use.spent))
            limit = "removed" if use.budget is None else f"{epsilon_of(use.budget.limit, delta):g}"
            yield quoted(use.used.data), use.org, f"{delta:g}", this_job, all_jobs, limit


def _program_digest(model: Mapping[str, Any]) -> Html:
    source = as_text(model.get("source", ""))
    return digest(hashlib.sha256(source.encode()).digest() if source else as_text(model.get("sha256")))


def target(label: Any) -> str:
    """What a model with this label predicts."""
    match label:
        case None:
            return "Defined by the program"
        case str():
            return join("The probability that ", _column(label), " is 1")
        case {"kind": "categorical", "name": str(name), "categories": list(classes)}:
            return join(_column(name), ", one of: ", listed(quoted(as_text(each)) for each in classes))
        case {"kind": "numeric", "name": str(name)}:
            return join("The value of ", _column(name))
        case {"kind": "survival", "name": str(name), "event": str(event)}:
            return join("The relative hazard of ", _column(event), " over ", _column(name), " (Cox model)")
    return quoted(as_text(label))


def _start(recipe: Mapping[str, Any]) -> str:
    if recipe.get("start") is None:
        return "Initial parameters derived from the seed"
    return join(
        digest(as_text(as_object(recipe["start"]).get("sha256"))),
        note(
            "The SHA-256 of a file from the proposer: a program's initial parameters, or an earlier job's model. "
            "This card does not cover how that file was made; an earlier job has its own card."
        ),
    )


def _server_optimizer(record: JobRecord) -> str:
    if (term := record.server_optimizer) is None:
        return ""
    start = "" if term.start is None else join(", from an earlier job's state: ", digest(term.start))
    return join(quoted(term.name), " with ", tag("code", quoted(term.settings)), start)


def _local_training(training: Mapping[str, Any], loop: Loop) -> str:
    if loop in _OWN_LOOPS:
        return "Defined by the program"
    if loop is Loop.TRAIN_FUNCTION:
        return join("Defined by the program's ", tag("code", "train"), " function")
    if loop is Loop.UNKNOWN:
        function = tag("code", "train")
        return join("Defined by the program if it has a ", function, " function. Otherwise: ", settings(training))
    return settings(training)


def _validation(record: JobRecord, held_out: Any) -> str:
    if record.privacy_unit and held_out:
        return f"Each member holds out a fifth of its {counted(record)}s, with all their rows"
    return validation(held_out)


def validation(held_out: Any) -> str:
    """Which rows are held out."""
    match held_out:
        case None | False:
            return "No rows are held out"
        case True:
            return "Each member holds out a fifth of its rows"
        case {"latest": column}:
            return join("Each member holds out its latest rows by ", _column(as_text(column)))
    return join("Each member holds out a fifth of its rows, grouped by ", _column(as_text(held_out)))


def _column(name: str) -> Html:
    return tag("code", quoted(name))


def settings(values: Mapping[str, Any]) -> Html:
    """Names and values, sorted."""
    return listed(quoted(f"{key} = {as_text(value)}") for key, value in sorted(values.items()) if value != {})


def as_object(value: Any) -> dict[str, Any]:
    """A JSON object, or an empty one for any other value."""
    return value if isinstance(value, dict) else {}


def as_text(value: Any) -> str:
    """A string as it is, and any other value as JSON."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, sort_keys=True)
