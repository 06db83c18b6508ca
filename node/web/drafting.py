"""The pages of a new job: choose the data, choose the label, review the draft, and propose it.

The daemon keeps only the upload between the steps. Each page has the earlier choices in its form, and the last one has
the job file. So the proposal is as untrusted as one from the HTTP API, and takes the same path.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

from starlette.requests import Request

from node.api import InvalidArgument, Member, Outcome
from node.api.shapes import Job
from node.app.authoring.files.jobfile import JobFile, read_job_file
from node.app.jobs.options import options_as_json
from node.app.jobs.protections import TOPICS, describe
from node.base.errors import ExplainedError
from node.base.read_hints import header_hints
from node.base.threads import run_in_thread
from node.learning.spec.job import JobSpec
from node.web import recipes
from node.web.approvals import chosen_rows, stored_choices
from node.web.i18n import Translations, language_of
from node.web.pages import PageData
from node.web.permissions import without_paths
from node.web.remedies import Control, controls_for
from node.web.row_work import run_worker
from node.web.staging import staged_text

_FILE: Final = "job.toml"


async def first_step(member: Member, request: Request) -> PageData:
    """The page `/jobs/new`."""
    return PageData("new_job.html", "New job", {"stored": await stored_choices(member, request)}, is_live=False)


async def next_step(
    request: Request,
    member: Member,
    upload: Path | None = None,
    stored: str = "",
    participants: Sequence[str] = (),
    **options: Any,
) -> PageData:
    """Ask for the label or, once there is one, show the draft."""
    data = await chosen_rows(member, request, upload, stored)
    voters = [entry["org"] for entry in (await member.network.members())["members"] if entry["votes"]]
    participants = participants or voters
    facts: dict[str, Any] = {
        "source": Path(data).name,
        "options": options,
        "voters": voters,
        "participants": participants,
    }
    error = ""
    if "label" in options:
        try:
            draft = await run_worker(request, "draft", data=data, **options)
            review = await _review(request, member, draft, participants)
            return PageData("new_job_review.html", "New job", {**facts, **review})
        except ExplainedError as failure:
            error = without_paths(request, str(failure))
    hints = [*options.get("read_as", ()), *header_hints(options.get("accept_header", False))]
    table = await run_worker(request, "columns", data=data, read_as=hints)
    facts |= {"names": table["names"], "error": error, "remedies": controls_for(error, "jobs.new")}
    return PageData("new_job_label.html", "New job", facts)


async def propose(
    request: Request,
    member: Member,
    text: str,
    participants: Sequence[str],
    without: Sequence[str] = (),
    upload: Path | None = None,
) -> Outcome:
    """Propose the reviewed job file, without some of its inputs. The form names its `upload` to have it deleted."""
    document = await run_in_thread(lambda: _document(text, participants))
    inputs = document["recipe"].get("columns")
    if without and isinstance(inputs, list):
        kept = [column for column in inputs if not (isinstance(column, dict) and column.get("name") in without)]
        if not kept:
            raise InvalidArgument("A model needs at least one input. Go back, and leave out fewer columns.")
        document["recipe"]["columns"] = kept
    return await member.jobs.propose_prepared(document)


async def _review(
    request: Request, member: Member, draft: Mapping[str, Any], participants: Sequence[str]
) -> dict[str, Any]:
    protocol = (await member.status())["protocol"]
    job = await run_in_thread(lambda: _as_proposed(_document(draft["text"], participants), protocol))
    numeric = [column for column in draft["inputs"] if column["kind"] == "numeric"]
    codes = [(column["name"], str(code)) for column in numeric for code in column["missing"]]
    return {
        "remedies": [Control("real", f"{name}={code}", name, code) for name, code in codes],
        "draft": draft,
        "names": draft["names"],
        "job": job,
        "recipe": recipes.summarize(JobSpec.from_json(job["recipe"]), Translations(language_of(request))),
        "protections": [(TOPICS[line.topic], line) for line in describe(job)],
    }


def _document(text: str, participants: Sequence[str]) -> dict[str, Any]:
    with staged_text(_FILE, text) as file:
        return {"participants": list(participants), **read_job_file(file)}


def _as_proposed(document: Mapping[str, Any], protocol: int) -> Job:
    """Those keys of the future job from which its protections follow."""
    file = JobFile.read(Path(_FILE), document)
    proposal = file.proposal(Path(_FILE), len(file.participants), protocol)
    terms = proposal.terms
    spec = JobSpec.parse(terms.recipe)
    job = {
        **options_as_json(proposal.options),
        "state": "proposed",
        "name": terms.name,
        "purpose": terms.purpose,
        "rounds": file.rounds,
        "participants": list(terms.participants),
        "minimum": terms.minimum,
        "recipe": spec.as_json(),
        "privacy": file.privacy and file.privacy.model_dump(),
        "privacy_unit": spec.recipe.privacy_unit,
    }
    return cast(Job, job)
