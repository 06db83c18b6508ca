"""`lepton model show`."""

import json as jsonlib
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

import typer

from node.api.models import Model
from node.app.jobs.progress import loss_name
from node.app.jobs.terms import constraint_rows, series_rows
from node.app.text.units import counted
from node.base.extras import optional_imports
from node.cli.basics import Json, print_json, print_table, print_text
from node.cli.common import call_member
from node.cli.jobs.metrics import number
from node.cli.models.evaluation import FINE_TUNED_CAVEAT
from node.cli.models.options import ModelFile, VersionArgument, model_source
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import count_heading, describe_privacy

with optional_imports("numpy"):
    from node.learning.trees.objectives import child_weight_of

SHOWN_FEATURES = 15


def show(
    context: typer.Context,
    model: ModelFile = None,
    json: Json = False,
    version: VersionArgument = "",
) -> None:
    """Show a model's digest, size and preprocessing.

    For a job's model, also shows each contributor's row count and held-out metric. For trees, shows the most important
    features, or with --json, all of them. For a linear model, shows the coefficients in the units of the columns.

    Example: lepton model show 3f9a/7

    Example: lepton model show --model model.safetensors
    """
    info = call_member(context.obj, lambda member: member.models.show(model_source(model, version)))
    record = info.version
    described: dict[str, object] = {
        **({} if record is None else record),
        "digest": info.digest,
        "parameters": info.parameters,
        "preparation": info.preparation,
        **({} if info.trees is None else {"trees": asdict(info.trees)}),
    }
    if info.coefficients:
        described["coefficients"] = [asdict(equation) for equation in info.coefficients]
    if json:
        print_json(described)
        return
    rows = [("digest", info.digest), *_size_rows(info)]
    recipe = JobSpec.from_json(info.preparation["recipe"]).recipe
    if privacy := describe_privacy(recipe):
        rows.append(("differential privacy", privacy))
    if base := info.preparation.get("fine_tuned_from"):
        rows.append(("fine-tuned locally", f"from model {base}. {FINE_TUNED_CAVEAT}"))
    if info.trees is None:
        rows.append(("preprocessing", jsonlib.dumps(_without_source(info.preparation), indent=1, ensure_ascii=False)))
    print_table(str(info.path), ["", ""], rows)
    _print_importances(info)
    _print_coefficients(info)
    _print_contributors(info)


def _print_contributors(info: Model) -> None:
    if (record := info.version) is None:
        return
    parts = record["contributors"].items()
    if info.trees is not None:
        rows = [(org, f"{part['rows']:,}", part["data"]) for org, part in parts]
        print_table("contributors", ["member", "training rows", "data hash"], rows)
        return
    recipe = JobSpec.from_json(info.preparation["recipe"]).recipe
    count = count_heading(recipe.privacy_unit, is_private=recipe.privacy is not None, holds_out=bool(recipe.held_out))
    scored = [(org, f"{part['rows']:,}", number(record["members"].get(org)), part["data"]) for org, part in parts]
    print_table("contributors", ["member", count, "held-out metric", "data hash"], scored)


def _size_rows(info: Model) -> list[tuple[str, str]]:
    spec = JobSpec.from_json(info.preparation["recipe"])
    if (trees := info.trees) is None:
        return [("parameters", str(info.parameters)), *series_rows(spec)]
    recipe = spec.recipe
    settings = recipe.model.model_dump(exclude={"kind", "version", "monotone_constraints"}, exclude_none=True)
    settings["min_child_weight"] = child_weight_of(recipe)
    rows = [
        ("label", f"{recipe.label_name} ({trees.objective})"),
        ("trees", f"{trees.trees:,} from {counted(trees.rounds, 'boosting round')}, with {trees.nodes:,} nodes"),
        ("depth", str(trees.depth)),
    ]
    if trees.best_round is not None:
        loss = loss_name(spec.tree_loss, is_weighted=spec.is_tree_loss_weighted)
        rows.append(("best round", f"{trees.best_round}, with a validation {loss} of {number(trees.validation_loss)}"))
    shown = (f"{name}={jsonlib.dumps(value, ensure_ascii=False)}" for name, value in settings.items() if value != {})
    return [*rows, *constraint_rows(spec), *series_rows(spec), ("settings", ", ".join(shown))]


def _print_importances(info: Model) -> None:
    if info.trees is None:
        return
    features = info.trees.importances
    rows = [(one.feature, f"{one.share:.1%}", f"{one.splits:,}") for one in features[:SHOWN_FEATURES]]
    title = "feature importance"
    if len(rows) < len(features):
        title += f": top {len(rows)} of {len(features)} (--json has all)"
    print_table(title, ["feature", "share of gain", "splits"], rows)


def _print_coefficients(info: Model) -> None:
    for equation in info.coefficients:
        rows = [("(intercept)", f"{equation.intercept:.6g}", "", "")]
        for term in equation.terms:
            limits = " to ".join(f"{limit:.6g}" for limit in term.limits or ())
            rows.append((term.name, f"{term.coefficient:.6g}", term.unit or "", limits))
        print_table(f"coefficients: {equation.output}", ["term", "coefficient", "column's unit", "clipped to"], rows)
    if info.coefficients:
        print_text("A missing number counts as 0, and adds the coefficient of its term `is missing`.")


def _without_source(preprocessing: Mapping[str, Any]) -> Mapping[str, Any]:
    """Replace a program's source, which can be thousands of lines."""
    recipe = preprocessing["recipe"]
    if "source" not in recipe.get("model", {}):
        return preprocessing
    return {**preprocessing, "recipe": {**recipe, "model": {**recipe["model"], "source": "(shown with --json)"}}}
