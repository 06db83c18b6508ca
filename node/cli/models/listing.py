"""`lepton model list`."""

from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api import InvalidArgument, Member
from node.api.shapes import Job, JobSummary, ModelVersion
from node.app.jobs.model_scores import kind_text, shown_score
from node.app.text.scores import metric_title
from node.app.text.timestamps import iso
from node.base.ml.metrics import format_metric
from node.cli.basics import Json, print_json, print_table, suggest
from node.cli.common import call_member
from node.cli.daemon import print_truncation_hint
from node.cli.jobs.metrics import number

_DATE = "date (UTC)"


def list_models(
    context: typer.Context,
    job: Annotated[
        str, typer.Argument(help="A job id or prefix. Lists the model of each round, with its metrics.")
    ] = "",
    json: Json = False,
) -> None:
    """List each job's final model, or all models of one job, with their scores, dates and parents.

    A pooled score is that of all members' validation rows together. A mean of the members' scores can differ from it.
    The parent is the model that the job continues. Two jobs may have used different rows: to score their models on the
    same ones, run `lepton model compare`.

    Example: lepton model list 3f9a
    """
    if job:
        _list_rounds(context, job, json=json)
    else:
        _list_results(context, json=json)


def _list_rounds(context: typer.Context, job: str, *, json: bool) -> None:
    async def get_models(member: Member) -> tuple[Job, list[ModelVersion]]:
        return await member.jobs.get(job), await member.models.list(job)

    owner, versions = call_member(context.obj, get_models)
    if json:
        print_json(versions)
        return
    rows = [
        (
            _round_of(owner, version["training_round"]) + (" (result)" if version["is_result"] else ""),
            *_scores_and_date(version),
            str(len(version["contributors"])),
            version["model"][:16],
            _relative_path(version["path"]),
        )
        for version in versions
    ]
    title = f"models of job {job[:16]}"
    if versions and (parent := _parent(versions[0])):
        title += f", whose parent is {parent}"
    print_table(title, ["round", "score", "your rows", _DATE, "contributors", "digest", "file"], rows)


def _list_results(context: typer.Context, *, json: bool) -> None:
    async def get_results(member: Member) -> tuple[list[JobSummary], list[ModelVersion]]:
        versions: list[ModelVersion] = []
        # A server of 0.8.0 lists only the models of one job.
        with suppress(InvalidArgument):
            versions = await member.models.list()
        return await member.jobs.list(), versions

    summaries, versions = call_member(context.obj, get_results)
    jobs = [summary for summary in summaries if summary["model"] is not None]
    # A running job may have got another result between the two calls.
    by_digest = {(version["job"], version["model"]): version for version in versions}
    results = [(job, by_digest.get((job["id"], job["model"] or ""))) for job in jobs]
    if json:
        print_json([{**job, **_added_fields(version)} for job, version in results])
        return
    rows = [_result_row(job, version) for job, version in results]
    print_table("models", ["job", "name", "state", "round", "score", "your rows", _DATE, "parent"], rows)
    print_truncation_hint(jobs, f"{suggest('model list')} JOB")


def _result_row(job: JobSummary, version: ModelVersion | None) -> tuple[str, ...]:
    cells = (job["id"][:16], job["name"], job["state"], _round_of(job, job["model_round"]))
    if version is None:
        return (*cells, "", "", "", "")
    return (*cells, *_scores_and_date(version), _parent(version))


def _added_fields(version: ModelVersion | None) -> dict[str, Any]:
    if version is None:
        return {"score": None, "created_ms": None, "parent": None}
    score = shown_score(version, version["metric"])
    return {"score": score, "created_ms": version["created_ms"], "parent": version["parent"]}


def _scores_and_date(version: ModelVersion) -> tuple[str, str, str]:
    overall = own = date = ""
    if (score := shown_score(version, version["metric"])) is not None:
        overall = f"{metric_title(score['metric'])} {format_metric(score['value'])} ({kind_text(score)})"
    if version["here"] is not None and version["here"]["headline"] is not None:
        own = f"{metric_title(version['metric'])} {number(version['here']['headline'])}"
    if version["created_ms"] is not None:
        date = iso(version["created_ms"]).replace("T", " ")[:16]
    return overall.strip(), own.strip(), date


def _parent(version: ModelVersion) -> str:
    """As the other commands take it."""
    parent = version["parent"]
    return "" if parent is None else f"{parent['job'][:8]}/{parent['training_round']}"


def _round_of(job: JobSummary, training_round: int | None) -> str:
    """For trees, the ledger's rounds are sums, which don't name a model."""
    return "final" if job.get("boosting") else str(training_round)


def _relative_path(path: str | None) -> str:
    """A model's path relative to the member folder, or an empty string for None."""
    return "" if path is None else "/".join(Path(path).parts[-3:])
