"""Converts a job's optional terms between the ledger and its JSON, which has the names and units of a job file."""

from collections.abc import Mapping
from typing import Any, cast

from node.app.formats.jobfile import FILE_TERMS
from node.app.formats.protection_tables import aggregation_as_json, aggregation_from_json
from node.ledger.contracts.training import JobOptions
from node.operator import shapes


def options_as_json(options: JobOptions) -> shapes.JobOptions:
    """The terms that the proposer chose, and the privacy cost and unit."""
    terms = {name: getattr(options, name) for name in (*FILE_TERMS, "privacy_cost", "privacy_unit")}
    return cast(shapes.JobOptions, terms | {"aggregation": aggregation_as_json(options.aggregation)})


def options_from_json(job: Mapping[str, Any]) -> JobOptions:
    """The terms that the proposer chose. Those that an older daemon doesn't report have their defaults."""
    terms = {name: job[name] for name in FILE_TERMS if name in job}
    return JobOptions(aggregation_from_json(job["aggregation"]), **terms)
