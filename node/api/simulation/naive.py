"""Has each site compare the selected model with naive rules, on its validation rows."""

from collections.abc import Mapping, Sequence

from node.api.simulation.federation import blaming
from node.api.simulation.result import SiteShare
from node.api.simulation.sites import SimulatedSite
from node.learning.evaluation.naive import has_naive_rules
from node.learning.evaluation.reports import MODEL_REPORT, JobSplit, NaiveComparison
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.worker.messages import JsonReply, ReportRequest


async def compare_at_sites(
    model: bytes, sites: Sequence[SimulatedSite], shares: Mapping[str, SiteShare]
) -> dict[str, NaiveComparison]:
    """The comparisons of the sites at which a rule applies. Raises `SimulationError`."""
    preprocessing, _ = open_model(model)
    if not has_naive_rules(JobSpec.within(preprocessing).recipe):
        return {}
    comparisons = {}
    for site in sites:
        data = site.data
        split = JobSplit(data.split_key.hex(), shares[data.name].rows, None, read_as=data.read_as)
        request = ReportRequest(split=split)
        with blaming(site, "to score the naive baselines"):
            _, (body,) = await site.worker.call(request, [preprocessing, model], JsonReply, print, data.path)
        if (naive := MODEL_REPORT.validate_json(body).naive) is not None:
            comparisons[data.name] = naive
    return comparisons
