"""Performs a user's action with the Python client, for the dashboard's forms and the HTTP API alike.

If the client asks for confirmation, the action ends with the question. The user repeats it with the question's digest,
and is asked again if the question has changed in the meantime.
"""

import asyncio
import hashlib
import inspect
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request

from node.api import InvalidArgument, Member, NotAccepted, Question, Review
from node.app.folder.data_links import data_files, data_folders
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.web.permissions import Forbidden, assign_proposer, require, without_paths
from node.web.staging import staged_text

_TAKE_CONTRACT: Final = ("contracts.check", "contracts.deploy", "contracts.upgrade")
"""These take the `text` of a contract in place of its `file`."""

Handler = Callable[..., Any]
"""Takes the request, a `Member` and the action's keyword arguments."""
FirstQuestion = Callable[[Request, str, Mapping[str, Any]], Awaitable[Question | None]]
"""Takes the request, an action and its arguments, and returns what to ask before the client's own questions."""


class Unconfirmed(ExplainedError):
    """The action needs a confirmation that the user has not given yet."""

    def __init__(self, question: Question, answered: Sequence[str]) -> None:
        """`answered` has the digests of the confirmed questions that came before it."""
        super().__init__(question.words)
        self.question = question
        self.answered = answered


async def perform(
    request: Request,
    action: str,
    arguments: Mapping[str, Any],
    confirmed: Collection[str],
    notices: list[str],
    handler: Handler | None = None,
    first_question: FirstQuestion | None = None,
) -> Any:
    """Check the user's permission, then call `handler` or else the client's method of the action's name.

    `confirmed` has the digests of questions, and `notices` receives what the client says.
    Raises `Forbidden`, `Unconfirmed`, and the client's errors.
    """
    answered: list[str] = []

    def confirm(question: Question) -> None:
        if (digest := digest_of(question)) not in confirmed:
            raise Unconfirmed(question, answered)
        answered.append(digest)
        # These were already shown with the question.
        notices.clear()
        request.state.confirmed = question

    folder, checked = request.app.state.folder, await require(request, action, arguments)
    if action in ("jobs.approve", "studies.approve", "studies.review") and checked.get("data"):
        await asyncio.to_thread(_require_offered, folder, checked["data"])
    if action in ("jobs.withdraw", "jobs.stop") and not request.state.user.may("jobs.leave"):
        await _require_own(request.app.state.member, checked["job"])
    if action == "data.remove":
        await _require_fetched(request.app.state.member, str(checked.get("name", "")))
    if first_question is not None and (question := await first_question(request, action, checked)):
        confirm(question)
    async with Member(folder, confirm=confirm, say=lambda text: notices.append(without_paths(request, text))) as member:
        try:
            with ExitStack() as stack:
                if action in _TAKE_CONTRACT:
                    checked["file"] = stack.enter_context(staged_text("contract.toml", str(checked.pop("text", ""))))
                result = handler(request, member, **checked) if handler else method_of(member, action)(**checked)
                result = await result if inspect.isawaitable(result) else result
        except NotAccepted as error:
            await assign_proposer(request, action, error.outcome)
            raise
    await assign_proposer(request, action, result)
    return result


def method_of(member: Member, action: str) -> Any:
    """The client's method for an action such as `jobs.stop`."""
    topic, _, name = action.partition(".")
    return getattr(member if topic == "member" else getattr(member, topic), name)


def digest_of(question: Question) -> str:
    """A digest that identifies the exact question."""
    return hashlib.sha256(repr(question).encode()).hexdigest()


def review_without_paths(request: Request, review: Review) -> Review:
    """A review for the request's user. Its notes may name files."""
    warnings = tuple(without_paths(request, text) for text in review.warnings)
    details = tuple((label, without_paths(request, text)) for label, text in review.details)
    return replace(review, warnings=warnings, details=details)


async def _require_own(member: Member, job: str) -> None:
    """While the ledger stalls, the daemon takes an attempt to end another member's job as a withdrawal of consent."""
    if (proposer := (await member.jobs.get(job))["proposer"]) != (await member.status())["org"]:
        raise Forbidden(
            Message.of(
                "Only {proposer}, which proposed the job, can end it. An approver can refuse or leave it.",
                proposer=proposer,
            )
        )


async def _require_fetched(member: Member, name: str) -> None:
    """This member may have the only copy of its own data, so a stolen sign-in must not be able to delete that."""
    owner, slash, _ = name.partition("/")
    if not slash or owner in ("", (await member.status())["org"]):
        raise InvalidArgument("Name a fetched data set, as OWNER/NAME. Your own can be removed only on the server.")


def _require_offered(folder: Path, data: object) -> None:
    """Accept only an upload or an entry of `data/`. The client itself would import any path on this machine."""
    if not isinstance(data, Path) and data not in (*data_folders(folder), *data_files(folder)):
        raise InvalidArgument("Choose a file or folder that is in data/ in the member's folder, or upload a file.")
