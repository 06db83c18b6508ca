"""Enforces who may do what in the dashboard and the API, by the rows of `node.app.operations`. See docs/people.md.

An action is the name of an operation. A route's `name` is its action, for which the guard
checks the role. If the rule depends on an assignment, or the request has arguments, the handler calls `require`.
An action without a row is denied to everyone. An admin may do all others.
"""

import asyncio
import re
import tempfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.api.study.choice import current_study, first_version, study_to_query
from node.app.folder.settings import Folder
from node.app.folder.users import READ_ONLY_ROLES, Account, Users
from node.app.operations.roles import ROLES, Role, Subject
from node.app.operations.statistics import QUERIES
from node.app.operations.table import OPERATIONS
from node.app.text.words import word
from node.base.errors import ExplainedError
from node.base.messages import Message, edited
from node.edge.rpc import Outcome
from node.web.approvals import usable_data_sets
from node.web.staging import PREFIX as STAGING_PREFIX


class Forbidden(ExplainedError):
    """The user's roles or assignments do not permit an action."""


@dataclass(frozen=True, slots=True)
class User:
    """Who sent a request."""

    name: str
    roles: tuple[Role, ...]
    studies: frozenset[str] = frozenset()
    """An analyst's assignments: the ids of jobs and tasks, and of the first versions of studies."""
    label: str = ""
    """A readable name from the identity provider, for display only."""

    @classmethod
    def of(cls, account: Account) -> User:
        """The user with a stored record's rights."""
        return cls(account.name, account.roles, frozenset(account.assigned))

    @property
    def read_only(self) -> bool:
        """Whether the user's roles change nothing."""
        return READ_ONLY_ROLES.issuperset(self.roles)

    def may(self, action: str, *, is_assigned: bool = False) -> bool:
        """Whether to offer an action or show its content. To perform it, use `require`."""
        return allows(self.roles, action, is_assigned=is_assigned)


PUBLIC: Final = frozenset(
    (
        "static",
        "sign-in",
    )
)
"""The routes that need no sign-in."""
_READS_STUDY: Final = ("studies.get", "studies.file", "stats.list")
"""These need no assignment, but default to an analyst's own study too."""

PROPOSALS: Final[Mapping[str, Literal["study", "job", "task"]]] = {
    "tasks.run": "task",
    "tasks.retry": "task",
    "studies.propose": "study",
    "studies.propose_draft": "study",
    "jobs.propose": "job",
    "jobs.propose_draft": "job",
    "jobs.propose_again": "job",
    "jobs.continue_from": "job",
}


def allows(roles: Collection[Role], action: str, *, is_assigned: bool = False) -> bool:
    """Whether the table gives an action to one of these roles."""
    if action not in OPERATIONS or (rule := OPERATIONS[action].rule) is None:
        return False
    permitted = {"admin", *rule.roles, *(("analyst",) if is_assigned and rule.assigned else ())}
    return not permitted.isdisjoint(roles)


def roles_for(action: str) -> list[str]:
    """The roles that have an action, to tell a user whom to ask."""
    roles: list[str] = [role for role in ROLES if allows((role,), action)]
    if "analyst" not in roles and allows(["analyst"], action, is_assigned=True):
        roles.insert(0, "assigned analyst")
    return roles


def require_role(request: Request, action: str) -> User:
    """Only the first step of `require`, for the guard, which does not know the arguments. Raises `Forbidden`."""
    user: User | None = request.state.user
    request.state.action = action
    if user is None or not user.may(action, is_assigned=True):
        raise Forbidden(_needed(action))
    return user


async def require(request: Request, action: str, arguments: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Check the request's action with its arguments, in which only an upload may be a `Path`.

    Returns the arguments to use: if an assignment was needed, they have the full id of what was checked.
    Raises `Forbidden`, and `InvalidArgument` if an id matches nothing.
    """
    user, member, checked = require_role(request, action), request.app.state.member, dict(arguments or {})
    for name, needed in OPERATIONS[action].restricted_arguments().items():
        if checked.get(name) and not user.may(needed):
            raise Forbidden(Message.of("Only an admin may use the option {option}.", option=name.replace("_", "-")))
    if not user.may("server.files"):
        if checked.get("file") is not None and not isinstance(checked["file"], Path):
            raise Forbidden(Message.of("Upload the file. Only an admin may name a file on the server."))
        if "which" in checked:
            # For an admin, this may also be a program's path.
            checked["which"] = (await member.jobs.get(str(checked["which"])))["id"]
        if checked.get("data_set"):
            await _require_registered(member, str(checked["data_set"]))
    if action in _READS_STUDY and not checked.get("study") and user.studies and not user.may("studies.approve"):
        checked["study"] = await _default(request, action, "study")
    rule = OPERATIONS[action].rule
    assert rule is not None, "`require_role` has checked that"
    if not user.may(action) and (subject := rule.assigned):
        given = str(checked.get(subject) or "") or await _default(request, action, subject)
        checked[subject] = await _require_assigned(member, user, subject, given)
        if action == "stats.validate":
            # It reads the rows that were approved for the job, not the study's.
            checked["model"] = await _require_assigned(member, user, "job", str(checked["model"]))
        if action == "stats.repeat":
            earlier = await member.stats.get(str(checked["query"]))
            checked["query"] = earlier["id"]
            if job := (earlier["query"] or {}).get("job"):
                await _require_assigned(member, user, "job", job)
    return checked


async def _require_assigned(member: Member, user: User, subject: Subject, given: str) -> str:
    argument, assignment = await _resolve(member, subject, given)
    if assignment not in user.studies:
        kind = {"model": "job", "query": "study"}.get(subject, subject)
        raise Forbidden(
            Message.of(
                "You are not assigned to this {kind}. An admin can run: {lepton user assign elsewhere} {user} "
                "--{kind} {id}",
                kind=kind,
                user=user.name,
                id=assignment[:8],
            )
        )
    return argument


async def is_assigned(request: Request, subject: Subject, id_: str) -> bool:
    """Whether the request's user is assigned to a job, or to any version of a study or of a query's study."""
    user: User = request.state.user
    return bool(user.studies) and (await _resolve(request.app.state.member, subject, id_))[1] in user.studies


async def assign_proposer(request: Request, action: str, outcome: Outcome) -> None:
    """After any action, assign an analyst to what it proposed, even if that is not in a block yet."""
    user: User = request.state.user
    if action in PROPOSALS and "analyst" in user.roles and (outcome.accepted or not outcome.final):
        users = Users(Folder(request.app.state.folder))
        await asyncio.to_thread(users.assign, user.name, PROPOSALS[action], outcome.id)


def without_paths(request: Request, text: str) -> str:
    """An error or a notice for the request's user. Only admins learn where the server keeps its files."""
    user: User | None = request.state.user
    if user is not None and user.may("server.files"):
        return edited(text, _without_staging)
    return edited(text, lambda part: _redact_paths(request.app.state.folder, _without_staging(part)))


def _without_staging(text: str) -> str:
    """Name a file that the user has sent without its temporary directory."""
    return re.sub(rf"{re.escape(tempfile.gettempdir())}/{STAGING_PREFIX}\w+/", "", text)


def _redact_paths(folder: Path, text: str) -> str:
    roots = "|".join(re.escape(str(root)) for root in (folder.resolve(), folder.absolute()))
    return re.sub(rf"({roots})(/\S*[^\s.,:;)'\"])?", "[a path on the server]", text)


def _needed(action: str) -> str:
    roles = [word(role) for role in ROLES if allows((role,), action, is_assigned=True)]
    if not roles:
        return Message.of("Nobody may do this.")
    return Message.of("This needs the role {roles}. Nothing was changed.", roles=Message(word(" or ")).join(roles))


async def _resolve(member: Member, subject: Subject, given: str) -> tuple[str, str]:
    """The argument with a full id, and the id by which analysts are assigned to it."""
    if subject == "task":
        task = (await member.tasks.get(given))["id"]
        return task, task
    if subject in ("job", "model"):
        job, slash, training_round = given.partition("/") if subject == "model" else (given, "", "")
        if slash and not training_round.isdecimal():
            raise InvalidArgument("name a model as JOB or JOB/ROUND")
        id_ = (await member.jobs.get(job))["id"]
        return id_ + slash + training_round, id_
    query = await member.stats.get(given) if subject == "query" else None
    study = await member.studies.get(given if query is None else query["study"])
    return (query or study)["id"], await first_version(study, member.studies.get)


async def _default(request: Request, action: str, subject: Subject) -> str:
    """The study that an analyst means if it names none: the only one of its own."""
    if subject != "study":
        raise InvalidArgument(f"specify the {subject}")
    member, user = request.app.state.member, request.state.user
    listed = await member.studies.list()
    own = [study for study in listed if await first_version(study, member.studies.get) in user.studies]
    if not own:
        raise Forbidden(
            Message.of(
                "You are assigned to no study. Propose one, or ask an admin to run: {lepton user assign elsewhere} "
                "{user} --study ID",
                user=user.name,
            )
        )
    choose = study_to_query if action in (*QUERIES, "stats.repeat") else current_study
    return choose(own, (await member.status())["org"])


async def _require_registered(member: Member, data_set: str) -> None:
    org, name = (await member.status())["org"], data_set.partition("@")[0]
    if (name if "/" in name else f"{org}/{name}") not in await usable_data_sets(member, org):
        raise Forbidden("Choose a data set that an admin has registered.")
