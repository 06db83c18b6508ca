"""The pages of a new study: choose the data, review the draft, and propose it.

It works as `drafting.py` does for a job. The draft's file is split in two: the form has its terms, and the editor has
the rest. What is proposed is computed from both, and takes the path of an uploaded study file.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.analytics.spec.plan import COHORTS_MAX, Plan, parse_plan
from node.api import InvalidArgument, Member, Outcome
from node.app.authoring.files.about_table import AboutTable
from node.app.authoring.files.studyfile import StudyFile, study_from, study_text
from node.app.text.words import word
from node.base.config_files import parse_toml
from node.base.errors import ExplainedError
from node.base.messages import Message, has_code
from node.base.threads import run_in_thread
from node.web import drafting
from node.web.approvals import chosen_rows, stored_choices
from node.web.confirmations import confirmation
from node.web.drafts import Draft
from node.web.i18n import Translations, language_of
from node.web.pages import PageData
from node.web.permissions import without_paths
from node.web.remedies import controls_for
from node.web.row_work import run_worker
from node.web.staging import staged_text
from node.web.studies import described_columns

_TERMS: Final = ("name", "purpose", "owners", "analysts", "quota", "expires", "confirmed_public")
"""The keys of a study file that have a field."""
_TERM_LINE: Final = re.compile(rf"^(?:# Review it|(?:{'|'.join(_TERMS)}) = (?:\[\n[^]]*\])?).*\n", re.MULTILINE)
"""Their lines in a drafted file, and its advice for the command line."""
_ENTRIES: Final = (*_TERMS, *AboutTable.model_fields, "subgroups")
"""The fields that change a draft without drafting it again."""


async def first_step(member: Member, request: Request) -> PageData:
    """The page `/studies/new`."""
    catalog = await member.data.catalog()
    facts = {
        "stored": await stored_choices(member, request),
        "catalog": sorted({entry["name"] for entry in catalog["data_sets"]}),
    }
    return PageData("new_study.html", "New study", facts, is_live=False)


async def review_step(member: Member, request: Request) -> PageData:
    """The page `/studies/new/TOKEN/review`."""
    draft = _own_draft(request, request.path_params["token"])
    notes = draft.drafted.get("notes", ())
    facts: dict[str, Any] = {
        "draft": draft,
        "voters": await drafting.voters(member),
        "remedies": controls_for(Message(draft.error, *notes), "studies.new"),
        "needs_upload": drafting.needs_upload(request, draft),
        "notes": [note for note in notes if not has_code(note, "column-left-out", "draft-unfilled")],
        "unused": [Message(note).fields for note in notes if has_code(note, "column-left-out")],
        "plan": None,
        "file_error": "",
    }
    if draft.drafted:
        # The form shows these even if its entries are invalid, so that the user can correct them.
        terms = {**draft.drafted["terms"], "confirmed_public": True}
        try:
            plan = (await run_in_thread(lambda: study_from({**_document(draft), **terms}))).plan
            facts |= {"plan": plan, "columns": described_columns(plan, Translations(language_of(request)))}
        except ExplainedError as error:
            facts["file_error"] = without_paths(request, str(error))
    return PageData("new_study_review.html", "New study", facts, is_live=False)


async def submit(
    request: Request, member: Member, draft: str = "", upload: Path | None = None, stored: str = "", **form: Any
) -> Response:
    """Begin a draft or change one, and go to its page."""
    if draft and upload is not None:
        return drafting.resume(request, _own_draft(request, draft), upload)
    if draft:
        before = _own_draft(request, draft)
    else:
        before = await _begin(request, member, upload, stored, form.get("from_catalog", ""))
    changed = await _change(request, member, before, **form)
    request.app.state.drafts.keep(changed)
    return RedirectResponse(changed.address, 303)


async def propose(request: Request, member: Member, draft: str, **form: Any) -> Outcome:
    """Propose a draft after confirmation, unless the form changes the plan that was reviewed. Raises `NotProposed`."""
    reviewed = _own_draft(request, draft)
    changed = await _change(request, member, reviewed, **form)
    with drafting.proposing(request, changed):
        if not reviewed.drafted or changed.text != reviewed.text:
            raise InvalidArgument("Nothing was proposed yet, because you changed the plan. Review it, and propose it.")
        text = await run_in_thread(lambda: study_text(_study(changed)))
        with staged_text("study.toml", text) as file:
            question = await confirmation(request, "studies.propose", {"file": file})
            assert question is not None, "`WORDS` has it"
            member._session.ask(question)
            return await member.studies.propose(file, accept=form.get("accept", ()))


def _own_draft(request: Request, token: str) -> Draft:
    draft: Draft = request.app.state.drafts.get(request.state.user, token, "studies")
    return draft


async def _begin(request: Request, member: Member, upload: Path | None, stored: str, from_catalog: str) -> Draft:
    if (upload is not None) + bool(stored) + bool(from_catalog) != 1:
        raise InvalidArgument("Choose one source for the columns: a file or a data set.")
    source = from_catalog or Path(await chosen_rows(member, request, upload, stored)).name
    token = "" if upload is None else request.app.state.uploads.token_of(upload)
    return Draft(request.state.user, source, token, stored, (), (), kind="studies")


async def _change(
    request: Request,
    member: Member,
    draft: Draft,
    text: str = "",
    without: Sequence[str] = (),
    discard_edits: bool = False,
    **form: Any,
) -> Draft:
    """The draft with a form's entries. It is drafted again if the choices have changed, or else has an `error`."""
    terms = {name: form.pop(name) for name in _ENTRIES if name in form}
    draft = replace(draft, choices=drafting.chosen(form), error="")
    if text:
        # Only the review's form has these.
        draft = replace(draft, text=text, without=without, terms=terms)
    if draft.is_current and not discard_edits:
        return draft
    try:
        if draft.is_edited and not discard_edits:
            raise InvalidArgument(
                "Drafting again would replace your edits of the plan. Discard them, or undo your other choices."
            )
        return await _draft_again(request, member, draft)
    except ExplainedError as error:
        return replace(draft, error=without_paths(request, str(error)))


async def _draft_again(request: Request, member: Member, draft: Draft) -> Draft:
    choices = dict(draft.choices)
    if choices.get("disclosure") != "private":
        # The form keeps showing them.
        choices = {name: value for name, value in choices.items() if name not in ("epsilon", "unit", "ranges")}
    if draft.upload or draft.stored:
        choices["table"] = await drafting.rows_of(request, member, draft)
    drafted = await run_worker(request, "draft_study", **choices)
    document = await run_in_thread(lambda: parse_toml(drafted["text"]))
    table = document["name"].removeprefix("Study of ")
    terms = {
        "name": Translations(language_of(request))("Study of {table}", table=table),
        "purpose": document["purpose"],
        "owners": document["owners"] or await drafting.voters(member),
        "analysts": [(await member.status())["org"]],
        "quota": document["quota"],
        "expires": document["expires"],
    }
    text = _TERM_LINE.sub("", drafted["text"])
    drafted |= {"text": text, "terms": terms, "choices": draft.choices}
    # Whether the earlier plan was public says nothing about this one.
    entered = {name: value for name, value in draft.terms.items() if name != "confirmed_public"}
    return replace(draft, drafted=drafted, text=text, terms=entered or terms)


def _document(draft: Draft) -> dict[str, Any]:
    try:
        return parse_toml(draft.text)
    except ValueError as error:
        raise InvalidArgument(Message.of("The plan is not valid TOML: {error}", error=error)) from error


def _study(draft: Draft) -> StudyFile:
    """The study to propose. Raises `ExplainedError`."""
    terms, document = draft.terms, _document(draft)
    if not terms.get("owners") or not terms.get("analysts"):
        raise InvalidArgument("A study needs at least one data owner and one analyst.")
    if document.get("disclosure") == "private" and not terms.get("confirmed_public"):
        raise InvalidArgument("Confirm that the plan is public. The noise does not protect it.")
    document |= {name: terms[name] for name in _TERMS if name in terms}
    if about := {name: terms[name] for name in AboutTable.model_fields if name in terms}:
        document["about"] = about
    study = study_from(document)
    plan = _with_subgroups(_without(study.plan, draft.without), terms.get("subgroups", ()))
    return study.model_copy(update={"plan": plan})


def _with_subgroups(plan: Plan, lines: Sequence[str]) -> Plan:
    """The plan with a cohort for each line, whose conditions are separated by semicolons."""
    # A repeated line adds no cohort, so the plan's own limit would not end the loop.
    if len(lines) > COHORTS_MAX:
        raise InvalidArgument(Message.of("The field “{field}” is too long.", field=word("Subgroups")))
    for line in lines:
        # Imported here, in a thread: it loads pyarrow.
        amending = import_module("node.analytics.data.amending")
        plan = amending.amend(plan, where=[part.strip() for part in line.split(";") if part.strip()])
    return plan


def _without(plan: Plan, names: Sequence[str]) -> Plan:
    """The plan without these columns, and without the cohorts that existed only for their missing values."""
    columns = {name: column.model_dump() for name, column in plan.columns.items() if name not in names}
    if not columns:
        raise InvalidArgument("A study needs at least one column. Leave out fewer columns.")
    cohorts: dict[str, Mapping[str, Any]] = {}
    for name, cohort in plan.cohorts.items():
        complete = tuple(column for column in cohort.complete if column in columns)
        fields = {"where": cohort.where, "complete": complete}
        is_reduced = complete != cohort.complete
        is_redundant = fields in cohorts.values() or any(column in name for column in names)
        if cohort.where or not (is_reduced and is_redundant):
            cohorts[name] = fields
    return parse_plan(plan.model_dump() | {"columns": columns, "cohorts": cohorts})
