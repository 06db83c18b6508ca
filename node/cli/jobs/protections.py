"""Prints a job's protections."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from node.app.jobs.protections import PRIVACY_INVALID, TOPICS
from node.app.jobs.terms import describe_terms
from node.base.ml.ports import LearnerError
from node.cli.basics import print_note, print_table, print_text, suggest_data
from node.edge.rpc.shapes import Job
from node.learning.spec.families import family_of
from node.learning.spec.job import JobSpec
from node.learning.spec.statistics import waived_protections


def print_protections(protections: Mapping[str, str]) -> None:
    """Print the `protections` of a job."""
    print_table("protections", ["", ""], [(TOPICS[topic], text) for topic, text in protections.items()])


def protections_line(job: Job) -> str:
    """Which protections are on. `print_protections` says what that means."""
    if "evaluation" in job:
        return f"Protections: {job['protections']['secure']}"
    is_on = {
        "secure": job["aggregation"]["secure"],
        # Trees apply no robust rule, whatever the terms claim.
        "robust": job["aggregation"]["rule"] != "fedavg" and not job.get("boosting"),
    }
    states = [f"{TOPICS[topic].lower()} {'on' if value else 'off'}" for topic, value in is_on.items()]
    privacy = "off"
    if job["protections"].get("privacy") == PRIVACY_INVALID:
        privacy = "invalid (do not approve the job)"
    elif job["privacy"]:
        privacy = f"on (ε = {job['privacy']['epsilon']:g}, δ = {job['privacy']['delta']:g})"
    return f"Protections: {', '.join(states)}, {TOPICS['privacy'].lower()} {privacy}."


def print_averaging(job: Mapping[str, Any]) -> None:
    """Print a job's server optimizer, if it has one, and its weights."""
    for topic, text in describe_terms(job):
        if topic in ("Server optimizer", "Weights"):
            print_text(f"{topic}: {text}.")


def print_waived_protections(recipe: Any) -> None:
    """Print the small-group protections that a job lacks. An invalid recipe cannot be approved anyway."""
    with suppress(LearnerError):
        for line in waived_protections(JobSpec.from_json(recipe).recipe):
            print_note(line)


def suggest_job_data(job: Job) -> str:
    """The option that names the data in this job's approval. A script or Flower app may read a folder."""
    option = suggest_data()
    if family_of(job["recipe"]).owns_loop:
        return option.replace("FILE", "PATH")
    return option
