"""Training pages: the job list, comparisons, and a job's learning curves, contributors and models."""

import asyncio
from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any
from urllib.parse import urlencode

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.api.reviews.job import columns_read, job_review
from node.api.shapes import Job, ModelVersion
from node.app.consent.entries.holds import HELD_CODE
from node.app.consent.lifecycle.environments import environment_names
from node.app.folder.settings import Folder
from node.app.jobs.evaluation_text import score_notes
from node.app.jobs.protections import TOPICS, describe
from node.app.jobs.repeating import refuser, runs_program_again, why_not_again
from node.app.jobs.selection import overall_score, why_stopped
from node.app.jobs.terms import count_title, describe_terms
from node.app.text.member_lists import LISTED_MAX, activity_groups, offline_members
from node.base.errors import ExplainedError
from node.base.messages import Message, has_code
from node.base.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN
from node.base.sandbox.bundle import files_in, require_reviewable
from node.edge.rpc import DaemonRefused
from node.engine.training.missed_rounds import MISSED_CODE
from node.engine.training.sitting_out import OFFLINE_CODE
from node.learning.spec.job import JobSpec
from node.learning.spec.site_arguments import describe_bounds, listed_values
from node.web import charts, recipes
from node.web.approvals import fitting_data_set, offered_paths, stored_choices, usable_data_sets
from node.web.decisions import people, visible_notes
from node.web.i18n import Translations, language_of
from node.web.importances import read_importances
from node.web.outcomes import Score, absences, model_rows, own_score, result_score, without_exact_metrics
from node.web.pages import PageData
from node.web.permissions import is_assigned
from node.web.rounds import TIMED_ROUNDS, Metrics, read_curves, read_proposal_times, read_timings
from node.web.sessions import may

GRID_ROUNDS_MAX = 60
"""The width of the contributor grid. Longer jobs show only their latest rounds."""
LOCAL_COLUMNS_MAX = 3
"""How many of a program's other metrics the table of models shows. The chart offers all of them."""
LOG_LINES_MAX = 50
"""How much of the end of its log a job's page shows."""


async def job_list(member: Member, request: Request) -> PageData:
    """The page `/jobs`."""
    jobs = await member.jobs.list()
    proposed = await read_proposal_times(request.app.state.folder, [job["id"] for job in jobs])
    return PageData("jobs.html", "Training jobs", {"jobs": jobs, "proposed": proposed})


async def model_list(member: Member, request: Request) -> PageData:
    """The page `/jobs/models`: the result of each job."""
    versions, translate = await member.models.list(), Translations(language_of(request))
    jobs = {job["id"]: job for job in await member.jobs.list()}
    rows = []
    for version in versions:
        if version["job"] in jobs:
            is_exact = may(request, "jobs.metrics", is_assigned=await is_assigned(request, "job", version["job"]))
            rows += model_rows([version], translate, is_exact=is_exact)
    return PageData("models.html", "Models", {"jobs": jobs, "versions": rows}, is_live=False)


async def job_detail(member: Member, request: Request) -> PageData:
    """The page `/jobs/ID`. The query parameter `metric` selects the second chart."""
    id_, folder = request.path_params["job"], request.app.state.folder
    job, versions, status = await asyncio.gather(member.jobs.get(id_), member.models.list(id_), member.status())
    (job, metrics), timings = await _with_curves(request, job), await read_timings(folder, [job["id"]])
    org, translate = status["org"], Translations(language_of(request))
    is_worked_on, is_own = status["worked_on"] == job["id"], await is_assigned(request, "job", job["id"])
    can = partial(may, request, is_assigned=is_own)
    models = model_rows(versions, translate, is_exact=can("jobs.metrics"))
    spec = JobSpec.from_json(job["recipe"])
    ahead = [await member.jobs.get(other["id"]) for other in job["queued_behind"]]
    selected, names = spec.selection.name, charts.local_names(job, metrics)
    shown = name if (name := request.query_params.get("metric")) in names else next(iter(names), None)
    notes = list(dict.fromkeys([*job["notes"], *(status["notes"] if is_worked_on else ())]))
    notes = await visible_notes(member, request, job["id"], notes)
    approval = await _approval(member, request, job, org) if can("jobs.approve") else None
    review = None
    if approval and approval["is_asked"]:
        review = job_review(job, None, notes, await member.jobs.changes(job["id"]))
    score = result_score(job, translate)
    failure = status["failing_jobs"].get(job["id"], "")
    is_held = has_code(failure, HELD_CODE)
    has_result = job["state"] not in ("preparing", "training") and job["model_path"] is not None
    predicts = has_result and not spec.family.owns_loop and can("models.predict_here")
    return PageData(
        "job.html",
        job["name"],
        {
            "job": job,
            "org": org,
            "ahead": ahead,
            "score": score,
            "own_score": own_score(job, translate),
            "best_round": _best_round(job, metrics, score),
            "count_title": count_title(job),
            "parent": None if job["parent"] is None else await member.jobs.get(job["parent"]["job"]),
            "why_not_again": why_not_again(job, org),
            "runs_program_again": runs_program_again(job),
            "stop_effect": stop_effect(job),
            "refuser": refuser(job),
            "score_notes": score_notes(job) if "evaluation" in job and job["evaluation"]["mean_scores"] else [],
            "absences": absences(job, versions, offline_members(status), translate),
            "absence_notes": [note for note in notes if has_code(note, MISSED_CODE)],
            "predicts": predicts,
            "stored": await stored_choices(member, request) if predicts else [],
            "importances": await read_importances(job) if can("jobs.metrics") else None,
            "timing": timings[job["id"]],
            "approval": approval,
            "review": review,
            "people": await people(member, request, job["id"], job["proposer"]) if job["state"] == "proposed" else None,
            "runs_program": spec.claims_program,
            "sends_histograms": spec.family.sums_histograms,
            "recipe": recipes.summarize(spec, translate),
            "recipe_fields": recipes.without_source(spec),
            "has_source": spec.program is not None and (can("programs.get") or bool(spec.program.source)),
            "terms": list(describe_terms(job, translate)),
            "protections": [(TOPICS[line.topic], line) for line in describe(job)],
            "measure": charts.title_of(selected, translate),
            "other_metrics": [
                (name, charts.title_of(name, translate)) for name in _other_metrics(job)[:LOCAL_COLUMNS_MAX]
            ],
            "versions": [one for at, one in enumerate(models[::-1]) if at < TIMED_ROUNDS or one["is_result"]],
            "result": next((one for one in models if one["is_result"] and one["training_round"] > 0), None),
            "grid": _grid(job, versions),
            "metrics": metrics,
            "stopped_because": why_stopped(job, translate),
            "is_evaluated_here": selected in metrics.local,
            "selection_chart": charts.selection_chart(job, metrics, org, translate),
            "local_chart": None if shown is None else charts.local_chart(job, metrics, shown, org, translate),
            "choices": [
                (charts.title_of(name, translate), f"?{urlencode({'metric': name})}", name == shown) for name in names
            ],
            "explanations": list(explanations(job, metrics, org, translate))
            if can("jobs.metrics")
            else [translate("You are not assigned to this job, so you see only its published metrics.")],
            "progress": activity_groups(status["progress"]) if is_worked_on else [],
            "offline": offline_members(status),
            # Logs, errors and notes may quote the member's data.
            "log": (await member.jobs.logs(job["id"]))[-LOG_LINES_MAX:] if can("jobs.logs") else [],
            "trouble": status["trouble"] if is_worked_on and can("jobs.logs") and not is_held else "",
            "is_held": is_held,
            "held": failure if is_held and can("permits.accept") else "",
            # The banners say these.
            "notes": [note for note in notes if not has_code(note, MISSED_CODE, OFFLINE_CODE)],
        },
        is_assigned=is_own,
    )


async def program_source(member: Member, request: Request) -> PageData:
    """The page `/jobs/ID/program`. All users see a source that is on the ledger."""
    job = await member.jobs.get(request.path_params["job"])
    program = JobSpec.from_json(job["recipe"]).program
    if program is None:
        raise InvalidArgument("This job has no program.")
    if may(request, "programs.get", is_assigned=await is_assigned(request, "job", job["id"])):
        program = await member.programs.get(job["id"])
    elif not program.source:
        raise InvalidArgument("This page or file is not available with your access.")
    require_reviewable(program.source)
    files = {name: _visible(text) for name, text in files_in(program.source).items()}
    facts = {"job": job, "digest": program.digest, "files": files}
    return PageData("program.html", "Program source", facts, is_live=False)


async def comparison(member: Member, request: Request) -> PageData:
    """The page `/jobs/compare?job=ID&job=ID`. The query parameter `metric` selects the curve."""
    ids = list(dict.fromkeys(request.query_params.getlist("job")))
    if not 1 <= len(ids) <= charts.COLOURS:
        raise InvalidArgument("Select up to eight jobs to compare.")
    folder, translate = request.app.state.folder, Translations(language_of(request))
    found = {job["id"]: job for job in [await member.jobs.get(id_) for id_ in ids]}
    jobs = [await _with_curves(request, job) for job in found.values()]
    keys = charts.comparison_keys(jobs)
    shown = key if (key := request.query_params.get("metric")) in keys else next(iter(keys), None)
    query = urlencode([("job", id_) for id_ in found])
    return PageData(
        "comparison.html",
        "Compare jobs",
        {
            "rows": [(job, metrics, charts.comparable(job, metrics).get(shown or "", {})) for job, metrics in jobs],
            "own_scores": {job["id"]: own_score(job, translate) for job, _ in jobs if job["state"] == "done"},
            "timings": await read_timings(folder, list(found)),
            "chart": None if shown is None else charts.comparison_chart(jobs, shown, translate),
            "choices": [
                (charts.comparison_title(key, translate), f"?{query}&{urlencode({'metric': key})}", key == shown)
                for key in keys
            ],
        },
    )


def explanations(job: Job, metrics: Metrics, org: str, translate: Translations) -> Iterator[str]:
    """Why metrics are missing from the charts and tables."""
    spec = JobSpec.from_json(job["recipe"])
    selection = spec.selection
    if job.get("boosting"):
        if org not in job["participants"]:
            yield translate("Only participants see a tree job's progress, losses and model.")
        elif not spec.holds_out:
            yield translate("This job has no held-out data, so its models are not evaluated.")
        elif job["state"] in ("preparing", "training") and not any(metrics.pooled.values()):
            yield translate("The curves begin when the first trees are finished.")
    elif not spec.holds_out:
        yield translate("This job has no held-out data, so its models are not evaluated.")
    elif spec.claims_privacy:
        yield translate("Members of a private job publish no metrics, so its result is the last round's model.")
    elif job["state"] in ("preparing", "training") and job["training_round"] <= 2:
        yield translate("A round's model is evaluated during the next round.")
    elif job.get("pooled_metrics"):
        yield from _pooling_notes(job, org, translate)
    elif silent := [member for member, curve in metrics.published.items() if not curve]:
        yield translate(
            "No published metrics from {members}. A member publishes them only if it takes part in the next round and "
            "has at least {rows} held-out rows, with {class_rows} in each class.",
            members=translate.some_of(silent),
            rows=REPORTED_ROWS_MIN,
            class_rows=REPORTED_CLASS_ROWS_MIN,
        )
    if org not in job["participants"]:
        yield translate("This member does not take part, so it has no metrics of its own.")
    elif metrics.local and selection.name not in metrics.local and not job.get("boosting"):
        yield translate("The job's metric is undefined on this member's held-out rows, which may have only one class.")
    if metrics.stride > 1:
        yield translate("The charts show one round in {count}.", count=metrics.stride)


def stop_effect(job: Job) -> str:
    """What stopping the job would do now."""
    if job.get("evaluation"):
        return Message.of("This ends the job for all members.")
    if job["training_round"] < (1 if job["boosting"] else 2):
        return Message.of("This ends the job for all members. No round is finished yet, so it has no model.")
    if job["boosting"]:
        return Message.of(
            "This ends the job for all members. The trees so far become its model after a few more sums, for which "
            "all participants must be online."
        )
    return Message.of("This ends the job for all members. The best model so far becomes its result.")


def _best_round(job: Job, metrics: Metrics, score: Score | None) -> int | None:
    """The round of the model that the headline describes, if a score has selected it."""
    if job["state"] == "failed":
        return None
    if score is not None and score.training_round is not None:
        return score.training_round
    return metrics.best_round


def _pooling_notes(job: Job, org: str, translate: Translations) -> Iterator[str]:
    scored = [(entry["training_round"], scores) for entry in job["figures"] if (scores := entry["pooled_scores"])]
    if org not in job["participants"]:
        yield translate("Only participants see the weighted means. The ledger has the best model's, rounded.")
    elif not scored:
        yield translate("A weighted mean needs {rows} validation examples in total.", rows=REPORTED_ROWS_MIN)
    for (_, before), (number, after) in pairwise(scored):
        if before["members"] != after["members"]:
            yield translate(
                "From round {number}, the means come from {members}, and are not compared directly with earlier ones.",
                number=number,
                members=translate.some_of(after["members"]),
            )


async def _with_curves(request: Request, job: Job) -> tuple[Job, Metrics]:
    """A job and its curves. An analyst who is not assigned to it gets only the metrics that are on the ledger."""
    metrics = await read_curves(request.app.state.folder, job["id"])
    if may(request, "jobs.metrics", is_assigned=await is_assigned(request, "job", job["id"])):
        return {
            **job,
            "figures": [{**entry, "together": overall_score(job, entry)} for entry in job["figures"]],
        }, metrics
    if job.get("pooled_metrics"):
        metrics = replace(metrics, mean={}, scorers={})
    return without_exact_metrics(job), replace(metrics, local={}, training_loss={}, pooled={})


async def _approval(member: Member, request: Request, job: Job, org: str) -> dict[str, Any] | None:
    """What this member needs to decide on a proposed job; None if it has nothing to decide."""
    if job["state"] != "proposed" or org not in job["participants"]:
        return None
    usable = await usable_data_sets(member, org)
    is_asked = org not in job["approved"]
    spec = JobSpec.from_json(job["recipe"])
    folder = Folder(request.app.state.folder)
    list_paths = partial(offered_paths, request.app.state.folder, with_folders=spec.loads_data)
    return {
        "is_asked": is_asked,
        "usable": usable,
        "fitting": await fitting_data_set(member, usable, columns_read(spec) if spec.has_columns else ()),
        "has_columns": spec.has_columns,
        "environments": await asyncio.to_thread(environment_names, folder) if spec.claims_program else [],
        "site_arguments": [
            (name, listed_values(bounds), describe_bounds(bounds)) for name, bounds in spec.site_arguments.items()
        ],
        "paths": await asyncio.to_thread(list_paths) if is_asked and may(request, "server.files") else [],
        "charges": await _charges(member, job["id"], usable) if is_asked else [],
        "program": await _program_to_review(member, job),
    }


async def _charges(member: Member, job: str, data_sets: list[str]) -> list[tuple[str, str]]:
    """For each of the data sets that has a privacy budget, what approving would charge, or why it would fail."""
    charges = []
    for data_set in sorted({budget["data"] for budget in await member.privacy.show()}.intersection(data_sets)):
        try:
            charges.append((data_set, await member.privacy.charge_summary(job, data_set)))
        except DaemonRefused as refusal:
            charges.append((data_set, str(refusal)))
    return charges


async def _program_to_review(member: Member, job: Job) -> str | None:
    """The source of the job's program, if this member has to allow it before it can take part."""
    try:
        program = await member.programs.get(job["id"])
    except ExplainedError:
        # The job has no program, or a recipe that nobody can approve.
        return None
    return None if member.programs.is_allowed(program) else _visible(program.source)


def _visible(source: str) -> str:
    # Bidirectional control characters could make the displayed code differ from what runs.
    text = source.replace("\r\n", "\n")
    return "".join(char if char.isprintable() or char in "\n\t" else "\N{REPLACEMENT CHARACTER}" for char in text)


def _other_metrics(job: Job) -> list[str]:
    """The names of the program's metrics that don't select the best model. Only this member knows their values."""
    names = (name for entry in job["figures"] if entry["here"] for name in entry["here"].get("metrics", ()))
    selected = JobSpec.from_json(job["recipe"]).selection.name
    return [name for name in dict.fromkeys(names) if name != selected]


def _grid(job: Job, versions: list[ModelVersion]) -> dict[str, Any]:
    """The contributor grid: an SVG path per member, with a unit square for each round that it contributed to."""
    # Round 0 is preprocessing and has no contributors.
    rounds: dict[int, Collection[str]] = {
        version["training_round"]: version["contributors"] for version in versions if version["training_round"] > 0
    }
    if job["training_round"] > 0 and job["phase"] not in (None, "closed"):
        rounds.setdefault(job["training_round"], job["contributors"])
    last = max(rounds, default=0)
    first = max(1, last - GRID_ROUNDS_MAX + 1)
    shown = range(first, max(last, min(job["rounds"], first + GRID_ROUNDS_MAX - 1)) + 1)
    rows: list[dict[str, Any]] = []
    for index, org in enumerate(job["participants"]):
        squares = [at for at, number in enumerate(shown) if org in rounds.get(number, ())]
        rows.append(
            {
                "org": org,
                "colour": f"c{index % charts.COLOURS}",
                "path": "".join(f"M{at}.1 0h.8v1h-.8z" for at in squares),
                "count": len(squares),
                "of": sum(number in rounds for number in shown),
            }
        )
    if len(rows) > LISTED_MAX:
        # The members that have missed rounds come first.
        rows.sort(key=lambda row: row["count"])
    return {"first": first, "last": shown[-1], "rows": rows}
