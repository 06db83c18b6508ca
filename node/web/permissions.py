"""The one table of who may do what, and what that releases, in the dashboard and the API. See docs/people.md.

An action is named after its `node.api` method or its page. A route's `name` is its action, for which the guard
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

from node.analytics.spec.kinds import KINDS
from node.api import InvalidArgument, Member
from node.api.study.choice import current_study, first_version, study_to_query
from node.app.folder.settings import Folder
from node.app.folder.users import READ_ONLY_ROLES, ROLES, Account, Role, Users
from node.base.errors import ExplainedError
from node.base.messages import edited
from node.operator import Outcome
from node.web.approvals import usable_data_sets
from node.web.staging import PREFIX as STAGING_PREFIX

Subject = Literal["study", "query", "job", "model"]
Releases = Literal["nothing", "ledger", "records", "metrics", "results", "values"]
"""The most that an action gives out. A reply adds more only for users who may take the action that declares it.

- `ledger`: what all members see, and this member's status.
- `records`: this member's permits and audit trail, and the names of its data, but nothing that rows determine.
- `metrics`: this member's own metrics of a job, and the feature importances of its model.
- `results`: the models and statistics of jobs and studies.
- `values`: notes, options, logs and errors, which may quote rows.

An action that gives consent only writes a permit. What other members then get passes the gate.
"""


class Forbidden(ExplainedError):
    """The user's roles or assignments do not permit an action."""


@dataclass(frozen=True, slots=True)
class Rule:
    """Who may take an action, besides admins."""

    roles: tuple[Role, ...] = ()
    assigned: Subject | None = None
    """Analysts may too, if they are assigned to what the argument of this name refers to."""


@dataclass(frozen=True, slots=True)
class User:
    """Who sent a request."""

    name: str
    roles: tuple[Role, ...]
    studies: frozenset[str] = frozenset()
    """An analyst's assignments: the ids of jobs, and of the first versions of studies."""
    label: str = ""
    """A readable name from the identity provider, for display only."""

    @classmethod
    def of(cls, account: Account) -> "User":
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
_ALL, _ADMIN, _APPROVER, _ANALYST = Rule(ROLES), Rule(), Rule(("approver",)), Rule(("analyst",))
QUERIES: Final = tuple(f"stats.{kind}" for kind in KINDS)
_READS_STUDY: Final = ("studies.get", "studies.file", "stats.list")
"""These need no assignment, but default to an analyst's own study too."""

_ROWS: Final[tuple[tuple[Rule, Releases, tuple[str, ...]], ...]] = (
    # The handlers of these routes require the action that the request names.
    (_ALL, "nothing", ("dispatch", "calls.wait")),
    (_ALL, "nothing", ("member.whoami", "api.document")),
    # These change nothing.
    (_ALL, "ledger", ("pages.overview", "pages.jobs", "pages.studies", "pages.data", "pages.resources")),
    (_ALL, "ledger", ("pages.members", "pages.history", "ledger.prove_transaction", "ledger.audit", "member.status")),
    (_ALL, "ledger", ("jobs.list", "jobs.get", "models.list", "studies.list", "studies.get", "studies.file")),
    (_ALL, "ledger", ("stats.list", "stats.get", "data.catalog", "linkages.list")),
    (Rule(("auditor",)), "records", ("audit.trail", "audit.export")),
    (Rule(("auditor", "approver")), "records", ("permits.list",)),
    # Analysis.
    (_ANALYST, "nothing", ("uploads",)),
    (_ANALYST, "ledger", ("studies.propose", "jobs.propose")),
    (Rule(assigned="study"), "ledger", ("studies.amend", "studies.refresh", "stats.repetitions")),
    (Rule(assigned="study"), "results", (*QUERIES, "stats.repeat")),
    (Rule(assigned="query"), "results", ("stats.result", "stats.download")),
    (Rule(assigned="query"), "ledger", ("stats.cancel",)),
    (Rule(assigned="job"), "ledger", ("jobs.start",)),
    (Rule(assigned="job"), "results", ("jobs.continue_from",)),
    (Rule(assigned="model"), "results", ("models.download", "models.restore")),
    (Rule(("approver",), "job"), "ledger", ("jobs.withdraw", "jobs.stop", "programs.get")),
    (Rule(("viewer", "auditor", "approver"), "job"), "metrics", ("jobs.metrics", "model_cards.create")),
    # Decisions.
    (_APPROVER, "ledger", ("member.waiting", "studies.refuse", "studies.withdraw", "stats.refuse")),
    (_APPROVER, "ledger", ("jobs.refuse", "jobs.leave", "requests.refuse", "requests.revoke", "agreements.withdraw")),
    (_APPROVER, "ledger", ("programs.allow", "privacy.charge_summary", "linkages.refuse", "linkages.stop")),
    (_APPROVER, "records", ("data.choices", "permits.stop", "permits.confirm")),
    (_APPROVER, "values", ("data.notes", "studies.review", "studies.approve", "stats.approve", "jobs.approve")),
    (_APPROVER, "values", ("approvals.list", "approvals.confirm", "approvals.discard", "permits.show")),
    (_APPROVER, "values", ("linkages.propose", "linkages.approve", "linkages.get")),
    # Paths on the server; logs and errors; job files that the server itself builds and runs.
    (_ADMIN, "values", ("server.files", "jobs.logs", "jobs.build")),
    (_ADMIN, "values", ("data.add", "data.exclude", "tasks.review")),
    (_ADMIN, "results", ("jobs.share_model", "jobs.evaluate")),
    (_ADMIN, "values", ("member.purge",)),
    (_ADMIN, "ledger", ("studies.allow_without", "sharing.authorize", "sharing.unauthorize", "sharing.fetch")),
    (_ADMIN, "ledger", ("requests.ask", "requests.grant", "requests.cancel", "agreements.draft", "agreements.sign")),
    (_ADMIN, "ledger", ("resources.lease", "resources.release", "tasks.stop")),
    (_ADMIN, "ledger", ("network.invite", "network.admit", "network.support", "network.withdraw")),
    (_ADMIN, "ledger", ("network.suspend", "network.remove")),
)
PERMISSIONS: Final[Mapping[str, Rule]] = {action: rule for rule, _, actions in _ROWS for action in actions}
RELEASES: Final[Mapping[str, Releases]] = {
    **dict.fromkeys(PUBLIC, "nothing"),
    **{action: releases for _, releases, actions in _ROWS for action in actions},
}
ARGUMENTS: Final = {
    "data": "server.files",
    "allow_without_me": "studies.allow_without",
    "participants": "jobs.share_model",
}
"""Arguments that are an action of their own, whichever method takes them. The audit's `data` is only a filter."""
PROPOSALS: Final[Mapping[str, Literal["study", "job"]]] = {
    "studies.propose": "study",
    "jobs.propose": "job",
    "jobs.continue_from": "job",
}


def allows(roles: Collection[Role], action: str, *, is_assigned: bool = False) -> bool:
    """Whether the table gives an action to one of these roles."""
    if (rule := PERMISSIONS.get(action)) is None:
        return False
    permitted = {"admin", *rule.roles, *(("analyst",) if is_assigned and rule.assigned else ())}
    return not permitted.isdisjoint(roles)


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
    for name, needed in ARGUMENTS.items():
        if checked.get(name) and not user.may(needed) and not action.startswith("audit."):
            raise Forbidden(f"Only an admin may use the option {name.replace('_', '-')}.")
    if not user.may("server.files"):
        if checked.get("file") is not None and not isinstance(checked["file"], Path):
            raise Forbidden("Upload the file. Only an admin may name a file on the server.")
        if "which" in checked:
            # For an admin, this may also be a program's path.
            checked["which"] = (await member.jobs.get(str(checked["which"])))["id"]
        if checked.get("data_set"):
            await _require_registered(member, str(checked["data_set"]))
    if action in _READS_STUDY and not checked.get("study") and user.studies and not user.may("studies.approve"):
        checked["study"] = await _default(request, action, "study")
    if not user.may(action) and (subject := PERMISSIONS[action].assigned):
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
        kind = "job" if subject in ("job", "model") else "study"
        raise Forbidden(
            f"You are not assigned to this {kind}. An admin can run: lepton user assign {user.name} --{kind} "
            f"{assignment[:8]}"
        )
    return argument


async def is_assigned(request: Request, subject: Subject, id_: str) -> bool:
    """Whether the request's user is assigned to a job, or to any version of a study or of a query's study."""
    user: User = request.state.user
    return bool(user.studies) and (await _resolve(request.app.state.member, subject, id_))[1] in user.studies


async def assign_proposer(request: Request, action: str, outcome: Outcome) -> None:
    """After any action, assign an analyst to the study or job that it proposed, even if that is not in a block yet."""
    user: User = request.state.user
    if action in PROPOSALS and "analyst" in user.roles and (outcome.accepted or not outcome.final):
        users = Users(Folder(request.app.state.folder))
        await asyncio.to_thread(users.assign, user.name, PROPOSALS[action], outcome.id)


def without_paths(request: Request, text: str) -> str:
    """An error or a notice for the request's user. Only admins learn where the server keeps its files."""
    user: User | None = request.state.user
    if user is not None and user.may("server.files"):
        return text
    return edited(text, lambda part: _redact_paths(request.app.state.folder, part))


def _redact_paths(folder: Path, text: str) -> str:
    text = re.sub(rf"{re.escape(tempfile.gettempdir())}/{STAGING_PREFIX}\w+/", "", text)
    roots = "|".join(re.escape(str(root)) for root in (folder.resolve(), folder.absolute()))
    return re.sub(rf"({roots})(/\S*[^\s.,:;)'\"])?", "[a path on the server]", text)


def _needed(action: str) -> str:
    roles = [role for role in ROLES if allows((role,), action, is_assigned=True)]
    return f"This needs the role {' or '.join(roles)}. Nothing was changed." if roles else "Nobody may do this."


async def _resolve(member: Member, subject: Subject, given: str) -> tuple[str, str]:
    """The argument with a full id, and the id by which analysts are assigned to it."""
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
            f"You are assigned to no study. Propose one, or ask an admin to run: lepton user assign {user.name} "
            "--study ID"
        )
    choose = study_to_query if action in (*QUERIES, "stats.repeat") else current_study
    return choose(own, (await member.status())["org"])


async def _require_registered(member: Member, data_set: str) -> None:
    org, name = (await member.status())["org"], data_set.partition("@")[0]
    if (name if "/" in name else f"{org}/{name}") not in await usable_data_sets(member, org):
        raise Forbidden("Choose a data set that an admin has registered.")
