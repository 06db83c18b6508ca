"""Changes the terms of a continued job, by the names of a job file.

The proposal is written as a job file, changed, and read again, so a change has the same rules and errors as in a new
job. Rules:

- What turns rows into the model's inputs and targets stays, because the weights were trained for it.
- The participants, the purpose and the date of deletion stay. They limit who may use the model, and for what.
- A setting names no file and no code, so it is safe to take from a remote client.
"""

import json
import math
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from node.app.authoring.files.job_proposal import JobFileError, JobProposal
from node.app.authoring.files.jobfile import FILE_TERMS, JobFile, check_document
from node.app.authoring.files.overrides import apply_settings
from node.app.authoring.files.protection_tables import aggregation_as_json
from node.app.authoring.files.recipe_size import ledger_json
from node.base.messages import Message
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import CHANGES_SINCE
from node.learning.spec.statistics import trained_batch_rows
from node.ledger.contracts.training.validation import SECURE_MINIMUM

_FILE: Final = Path("the continued job")
"""Stands for the file's name in messages. It is never opened."""
_CHANGEABLE: Final = ("training", "time_limit", "model", "metric", "weight", "seed", "reproducible", "held_out")
"""The fields of `[recipe]` that a setting may name."""
_NEW_JOB: Final = Message.of("propose a new job instead")
_FIXED: Final = {
    "rounds": Message.of("use --rounds"),
    "participants": Message.of("use --participant and --without"),
    **dict.fromkeys(("purpose", "keep_until", "about", "members", "accept_header"), _NEW_JOB),
    **dict.fromkeys(("recipe.model.kind", "recipe.model.version"), _NEW_JOB),
    **dict.fromkeys(("recipe.model.bins_limit", "recipe.model.max_bin"), _NEW_JOB),
    **{
        f"recipe.model.{name}": Message.of("use --script or --program")
        for name in ("file", "source", "sha256", "files", "shared", "share_files", "sums", f"config.{INITIAL_ARRAYS}")
    },
}
"""The settings that cannot change, with what to do instead."""


def changed(
    proposal: JobProposal, settings: Mapping[str, Any], model: Mapping[str, Any] | None, protocol: int
) -> JobProposal:
    """Apply `settings`. `model` first replaces the recipe's. Raises `JobFileError`, `LearnerError`."""
    before = JobSpec.parse(proposal.terms.recipe).recipe
    for name in settings:
        _require_changeable(name, before)
    document = _document(proposal, before, settings)
    if model is not None:
        document["recipe"]["model"] = json.loads(json.dumps(model))
    apply_settings(document, _as_json(settings))
    warnings: list[str] = []
    job = JobFile.read(_FILE, check_document(_FILE, document), warnings.append)
    new = job.proposal(_FILE, len(proposal.terms.participants), protocol)
    after = JobSpec.parse(new.terms.recipe).recipe
    if after.family != before.family:
        raise JobFileError(
            Message.of(
                "the job trains {before}, and cannot change to {after}",
                before=before.family.name,
                after=after.family.name,
            )
        )
    # Reading the file has given the other fields the defaults of new jobs.
    names = [name for name in (*_CHANGEABLE, "privacy") if name not in before.inapplicable]
    recipe = before.model_copy(update={name: getattr(after, name) for name in names})
    if protocol >= CHANGES_SINCE:
        recipe = _with_position_of(before, recipe)
    terms = replace(new.terms, recipe=ledger_json(recipe))
    if not _names(settings, "aggregation.weighting") and not new.aggregation.is_robust:
        terms = replace(terms, weight_cap_permille=proposal.terms.weight_cap_permille)
    options = replace(new.options, about=proposal.options.about)
    return JobProposal(terms, options, (*warnings, *new.notes))


def _with_position_of(before: Recipe, recipe: Recipe) -> Recipe:
    """Let `recipe` go on in the data where `before` would, although its rounds or batches have another size."""
    if before.start is None or not before.family.has_tensors:
        return recipe
    old, new = before.training, recipe.training
    if old.steps_per_round is None or new.steps_per_round is None:
        return recipe
    steps = before.start.steps_before(old.steps_per_round)
    old_rows, new_rows = trained_batch_rows(before), trained_batch_rows(recipe)
    if old_rows is not None and new_rows is not None:
        steps = math.ceil(steps * old_rows / new_rows)
    if steps == before.start.steps_before(new.steps_per_round):
        return recipe
    return recipe.model_copy(update={"start": before.start.model_copy(update={"steps": steps})})


def _require_changeable(name: str, recipe: Recipe) -> None:
    for fixed, advice in _FIXED.items():
        if f"{name}.".startswith(f"{fixed}."):
            raise JobFileError(
                Message.of("--set cannot change `{name}` in a continued job; {advice}", name=name, advice=advice)
            )
        if fixed.startswith(f"{name}."):
            raise JobFileError(
                Message.of("--set cannot replace all of `{name}` in a continued job; name one of its fields", name=name)
            )
    table, _, rest = name.partition(".")
    field = rest.partition(".")[0]
    if table != "recipe" or field not in Recipe.model_fields:
        return
    if field == "privacy":
        raise JobFileError(Message.of("`{name}` belongs in the top-level [privacy] table", name=name))
    if field == "held_out" and not recipe.family.owns_loop:
        raise JobFileError(
            Message.of(
                "--set cannot change `{name}`, because the model was trained on that split; {advice}",
                name=name,
                advice=_NEW_JOB,
            )
        )
    if field not in _CHANGEABLE:
        raise JobFileError(
            Message.of(
                "--set cannot change `{name}`, because the model was trained with it; {advice}",
                name=name,
                advice=_NEW_JOB,
            )
        )


def _as_json(settings: Mapping[str, Any]) -> dict[str, Any]:
    try:
        copy: dict[str, Any] = json.loads(json.dumps(dict(settings), allow_nan=False))
    except (TypeError, ValueError, RecursionError) as error:
        raise JobFileError(
            Message.of("a setting has a value that a job file cannot have: {error}", error=error)
        ) from error
    return copy


def _names(settings: Mapping[str, Any], *fields: str) -> bool:
    """Whether a setting replaces one of these fields, or its whole table."""
    return any(f"{field}.".startswith(f"{name}.") for field in fields for name in settings)


def _document(proposal: JobProposal, recipe: Recipe, settings: Mapping[str, Any]) -> dict[str, Any]:
    """The proposal as a job file. It omits the values that followed from one that `settings` replaces."""
    terms = proposal.terms
    document: dict[str, Any] = {
        "name": terms.name,
        "purpose": terms.purpose,
        "participants": list(terms.participants),
        "deadline_ms": terms.progress_deadline_ms,
        "recipe": json.loads(terms.recipe),
    }
    if not recipe.family.has_tensors:
        # The model has the rounds and the patience, and all participants are needed.
        model = document["recipe"]["model"]
        document["rounds"] = model.pop("n_estimators")
        if (patience := model.pop("early_stopping_rounds", None)) is not None:
            document["patience"] = patience
        return document
    document["rounds"] = terms.rounds
    document |= {name: value for name in FILE_TERMS if (value := getattr(proposal.options, name)) is not None}
    document["aggregation"] = _aggregation(proposal, settings)
    if not _names(settings, "aggregation.secure", "aggregation.rule", "aggregation.max_byzantine"):
        document["minimum"] = terms.minimum
    if (privacy := document["recipe"].pop("privacy", None)) is not None:
        del privacy["rounds"]
        document["privacy"] = privacy
    for name, other in (("epochs", "steps_per_round"), ("steps_per_round", "epochs")):
        if settings.get(f"recipe.training.{name}") is not None:
            document["recipe"]["training"].pop(other, None)
    return document


def _aggregation(proposal: JobProposal, settings: Mapping[str, Any]) -> dict[str, Any]:
    aggregation, optimizer = proposal.aggregation, proposal.options.server_optimizer
    table: dict[str, Any] = {name: value for name, value in aggregation_as_json(aggregation).items() if value}
    is_unmasked_by_choice = len(proposal.terms.participants) >= SECURE_MINIMUM and not aggregation.is_robust
    if not aggregation.secure and is_unmasked_by_choice:
        table["secure"] = False
    if aggregation.bits == 24:
        # This is how the ledger has full precision without masks.
        table["bits"] = 32
    if _names(settings, "aggregation.rule"):
        table.pop("max_byzantine", None)
        if aggregation.secure:
            del table["secure"]
    loses_masks = settings.get("aggregation.secure") is False or _names(settings, "aggregation.rule")
    if aggregation.secure and loses_masks:
        # Masked updates have their own narrow encoding and their own limit.
        table["bits"] = 32
        if "privacy" not in json.loads(proposal.terms.recipe):
            del table["max_update"]
    if optimizer is not None and settings.get("aggregation.server_optimizer", optimizer.name) == optimizer.name:
        table |= {"server_optimizer": optimizer.name, **optimizer.values}
    elif settings.get("aggregation.server_optimizer") not in (None, "sgd"):
        table.pop("momentum", None)
    return table
