"""Trains local-only and centralized models, and evaluates them on the sites' validation rows."""

import asyncio
import os
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from node.api.simulation import console
from node.api.simulation.contract import JOB
from node.api.simulation.federation import Federation, blaming, with_start
from node.api.simulation.jobs import Job
from node.api.simulation.partition import SiteData
from node.api.simulation.processes import end_process, run_in, start_process
from node.api.simulation.request import SimulationError
from node.api.simulation.result import Baselines, RoundScores, Scores, SiteShare
from node.api.simulation.sites import SimulatedSite, site_environment
from node.api.training.model_files import excluded_tensors
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.learning.evaluation.baseline import train_baseline
from node.learning.spec.modelfile import open_model
from node.learning.worker.messages import EvaluateReply, EvaluateRequest
from node.learning.worker.output_checks import checked_evaluation

_CENTRALIZED = "centralized model"
"""No site has this name."""


def train_baselines(
    job: Job, sites: Sequence[SiteData], shares: Mapping[str, SiteShare], trimmed: int, note: Callable[[str], None]
) -> Baselines:
    """Raises `SimulationError`. `note` receives why a baseline is missing. See `Simulation.trimmed`."""
    unstarted = job.without_federation()
    job, own, files = with_start(unstarted, sites[0]), dict[str, Scores](), dict[str, Path]()
    for data in sites:
        console.say(f"Training the local-only baseline of {data.name}.")
        try:
            best, file = _train_alone(job, data)
        except (LearnerError, SimulationError) as error:
            # A job cannot start if, say, a column is empty at its only site.
            if job.spec.has_columns and (fitted := _fit(unstarted, [data], f"{data.name} alone")):
                files[data.name] = fitted
            else:
                note(f"{data.name} has no local-only baseline: {error}")
            continue
        own[data.name] = Scores(best.score, best.scores, best.metrics)
        # Other sites have never trained the layers that this one keeps to itself.
        if not (job.spec.family.is_resident and excluded_tensors(file.read_bytes())):
            files[data.name] = file
    if job.spec.has_columns:
        console.say("Training the centralized baseline.")
        if fitted := _fit(unstarted, sites, "centralized"):
            files[_CENTRALIZED] = fitted
        else:
            note("There is no centralized baseline. Its output says why.")
    evaluations: dict[str, dict[str, Evaluation]] = {name: {} for name in files}
    for data in sites if files else ():
        site = SimulatedSite(job, data, f"{data.name} baselines")
        with site.worker, blaming(site, "to evaluate them"):
            for name, file in files.items():
                if (evaluation := asyncio.run(_evaluate(job, site, file.read_bytes()))) is not None:
                    evaluations[name][data.name] = evaluation
    scores = own | {
        name: Scores.of(each, job.spec.selection.name, shares, trimmed) for name, each in evaluations.items()
    }
    centralized = scores.pop(_CENTRALIZED, None)
    return Baselines(scores, centralized)


def _train_alone(job: Job, data: SiteData) -> tuple[RoundScores, Path]:
    """Run the job with one participant, so that it selects its best model in the same way."""
    site = SimulatedSite(job, data, f"{data.name} alone")
    with site.worker:
        federation = Federation(job, [site], lambda _note: None)
        asyncio.run(federation.prepare())
        return asyncio.run(federation.train())


def _fit(job: Job, sites: Sequence[SiteData], speaker: str) -> Path | None:
    """Train on these sites' training rows as one table. None if that fails."""
    folder = Path(tempfile.mkdtemp())
    console.announce(speaker)
    process = run_in(start_process(), speaker, _fit_in_process, job, sites, folder)
    status = process.wait()
    end_process(process)
    return None if status else folder / "model.safetensors"


def _fit_in_process(job: Job, sites: Sequence[SiteData], folder: Path) -> None:
    os.dup2(2, 1)
    os.environ.update(site_environment(job))
    os.chdir(folder)
    paths, keys = [site.path for site in sites], [site.split_key for site in sites]
    recipe, rounds = job.proposal.terms.recipe, job.document["rounds"]
    try:
        model = train_baseline(recipe, paths, rounds, keys, holds_out=True, read_as=sites[0].read_as)
    except LearnerError as error:
        sys.exit(str(error))
    (folder / "model.safetensors").write_bytes(model)


async def _evaluate(job: Job, site: SimulatedSite, model: bytes) -> Evaluation | None:
    preprocessing, parameters = open_model(model)
    if not job.spec.has_columns:
        return await site.learner.evaluate(JOB, preprocessing, site.data.path, parameters)
    # The learner would reject a recipe that `train_baseline` has completed.
    request = EvaluateRequest(split_key=site.data.split_key.hex(), read_as=site.data.read_as)
    reply, _ = await site.worker.call(request, [preprocessing, parameters], EvaluateReply, print, site.data.path)
    return checked_evaluation(job.spec.recipe, reply.metrics)
