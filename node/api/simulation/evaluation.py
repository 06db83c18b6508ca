"""Simulates `lepton job evaluate`: each site scores a model file on its data."""

import asyncio
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from node.api.simulation.federation import Federation, blaming
from node.api.simulation.jobs import Job, preload_program
from node.api.simulation.partition import sites_of
from node.api.simulation.request import Request, SimulationError
from node.api.simulation.result import RoundScores, Scores, SimulatedEvaluation, SiteShare
from node.api.simulation.sites import SimulatedSite
from node.app.jobs.evaluation import EvaluationProposal, evaluation_terms
from node.base.ml.pooling import pooled_score
from node.base.sandbox.extra_files import ExtraFiles
from node.base.types import OrgId
from node.engine.training.algorithms import algorithm_of
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, open_model
from node.ledger.contracts.training import JobOptions


def evaluate_model(request: Request, note: Callable[[str], None]) -> SimulatedEvaluation:
    """Evaluate the model file `request.job`. Raises `ExplainedError`, `OSError`."""
    job = _job_of(request, note)
    outputs = request.outputs
    with ExitStack() as stack:
        sites = [SimulatedSite(job, one, one.name, outputs and outputs.absolute() / one.name) for one in job.sites]
        for site in sites:
            stack.enter_context(site.worker)
        federation = Federation(job, sites, note)
        asyncio.run(_run(federation, sites))
    evaluations = {str(site.org): site.evaluations[0] for site in sites}
    total = sum(evaluation.rows for evaluation in evaluations.values())
    shares = {name: SiteShare(one.rows, one.rows / total) for name, one in evaluations.items()}
    selection = job.spec.selection
    scores = Scores.of(evaluations, selection.name, shares)
    names = dict.fromkeys(name for evaluation in evaluations.values() for name in evaluation.ratios)
    ratios = {name: pooled_score(list(evaluations.values()), name) for name in names}
    result = RoundScores(ratios.get(selection.name, scores.score), scores.scores, scores.metrics, 0, {})
    assert job.start is not None, "it is the model"
    return SimulatedEvaluation(selection.name, selection.maximize, shares, (result,), result, job.start, ratios=ratios)


async def _run(federation: Federation, sites: list[SimulatedSite]) -> None:
    """Nothing is hidden here, so the sites' own scores replace the job's sum."""
    await federation.prepare()
    job = federation.view
    assert job.current is not None, "round 1 is open"
    for site in sites:
        site.training_round = 1
        with blaming(site, "to evaluate the model"):
            await algorithm_of(job, site.learner).contribute(federation.state, job.current, site)


def _job_of(request: Request, note: Callable[[str], None]) -> Job:
    _check_options(request)
    file = request.job.read_bytes()
    trained = JobSpec.within(open_model(file)[0])
    source = None if trained.program is None else trained.program.source
    if source is not None:
        note("The model contains a program, which runs here without a sandbox.")
    sites = sites_of(request, trained.recipe, note, partitions_itself=trained.family.has_partitions)
    names = tuple(OrgId(site.name) for site in sites)
    terms = evaluation_terms(file, names, name="a model", purpose="simulation")
    spec = JobSpec.parse(terms.recipe)
    preload_program(spec)
    proposal = EvaluationProposal(replace(terms, recipe=spec.for_ledger()), JobOptions())
    beside_files = _link_extra_files(request, spec) / "job.toml"
    return Job(request, beside_files, {}, proposal, tuple(sites), names, source, None, file)


def _link_extra_files(request: Request, spec: JobSpec) -> Path:
    """A folder with the program's extra files. They may be beside the model, in this folder, or given with --file."""
    folder = Path(tempfile.mkdtemp())
    files = ExtraFiles([*(path.parent for path in request.files), Path.cwd(), request.job.parent])
    for name, digest in spec.needed_files.items():
        if not files.has(name, digest):
            raise SimulationError(f"the model needs the file {name} that it was trained with; give it with --file")
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).symlink_to(files.find(name, digest))
    return folder


def _check_options(request: Request) -> None:
    if not request.job.is_file() or request.job.stat().st_size > MODEL_FILE_BYTES_MAX:
        raise SimulationError(f"{request.job} is not a model file; write one with --out, or download a job's")
    if not request.data:
        raise SimulationError("give --data for each site that evaluates the model")
    for_training = {
        "a script's arguments": request.arguments,
        "--rounds or --set": request.settings,
        "--baselines": request.baselines,
        "--out": request.out,
        "--split-key": request.split_keys,
        "--run-config or --node-config": request.run_config or request.node_config,
    }
    if given := [name for name, value in for_training.items() if value]:
        raise SimulationError(f"a model file is evaluated as it is, without training; remove {given[0]}")
