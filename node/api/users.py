"""The people who use this member's dashboard and API: their roles, links, tokens and assignments."""

import builtins
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Literal, TypedDict

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.studies import Studies
from node.api.study.choice import first_version
from node.app.folder import users
from node.app.folder.login import Login, login_of
from node.app.folder.settings import Folder, read_settings
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.edge.rpc import DaemonUnreachable, topics

DAYS, DAYS_MAX = 90, 365

_Assignment = tuple[Literal["study", "job", "task"], str]


class Validity(TypedDict):
    """When a link or a token ends."""

    expires: str
    expired: bool


class ListedUser(TypedDict):
    """A user, as `lepton user list` shows it."""

    user: str
    roles: list[str]
    assigned: list[str]
    """The ids of an analyst's jobs and tasks, and of the first versions of its studies."""
    link: Validity | None
    token: Validity | None
    alias_of: str | None
    """The user as whom this name of single sign-on acts."""


@dataclass(frozen=True, slots=True)
class Issued:
    """A user's new secrets. They are stored only as hashes, so they cannot be shown again."""

    user: str
    valid_s: int
    link: str | None = field(repr=False)
    """The dashboard's sign-in link."""
    token: str | None = field(repr=False)
    """The token for `lepton login` and the HTTP API."""


class Users:
    """This member's users. Changes take effect at once, and only assignments need the daemon. See docs/people.md.

    Example::

        token = (await member.users.add("analyst1", ["analyst"], token=True)).token
        await member.users.assign("analyst1", studies=["3f9a"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @cached_property
    def _store(self) -> users.Users:
        # Reject a folder that is not a member's, which would seem to have no users.
        read_settings(self._session.folder)
        return users.Users(Folder(self._session.folder))

    async def list(self) -> builtins.list[ListedUser]:
        """List the users by name."""
        return [
            {
                "user": account.name,
                "roles": [*account.roles],
                "assigned": [*account.assigned],
                "link": _validity(account.credentials.get("link")),
                "token": _validity(account.credentials.get("token")),
                "alias_of": account.alias_of,
            }
            for account in await run_in_thread(self._store.all)
        ]

    async def add(
        self,
        name: str,
        roles: Sequence[str],
        *,
        link: bool = False,
        token: bool = False,
        days: int = DAYS,
        studies: Sequence[str] = (),
        jobs: Sequence[str] = (),
    ) -> Issued:
        """Add a user.

        Args:
            name: The name in the audit trail, such as `alice` or an e-mail address, in lower case.
            roles: Any of `viewer`, `auditor`, `analyst`, `approver` and `admin`.
            link: Create a sign-in link for the dashboard. This is the default without `token`.
            token: Create a token for the API.
            days: How long they are valid, at most 365.
            studies: The studies to assign an analyst to.
            jobs: The jobs to assign an analyst to.
        """
        valid_s, assignments = _seconds(days), await self._find(studies, jobs)
        if assignments and "analyst" not in users.parse_roles(roles):
            raise InvalidArgument("only analysts are assigned to studies and jobs; add --role analyst")
        if link and name.startswith(users.SSO_PREFIX):
            raise InvalidArgument(f"{name} uses single sign-on, and gets no link; omit --link")
        login = await self._login(name) if link or not (token or name.startswith(users.SSO_PREFIX)) else None
        await run_in_thread(lambda: self._store.add(name, roles))
        for assignment in assignments:
            await run_in_thread(partial(self._store.assign, name, *assignment))
        return await run_in_thread(lambda: self._issue(name, login, token, valid_s))

    async def renew(self, name: str, *, link: bool = False, token: bool = False, days: int = DAYS) -> Issued:
        """Create a new link or token, as `add` does. It ends the user's earlier one."""
        if not (link or token):
            raise InvalidArgument("specify what to renew: --link, --token or both")
        valid_s, login = _seconds(days), await self._login(name) if link else None
        return await run_in_thread(lambda: self._issue(name, login, token, valid_s))

    async def revoke(self, name: str, *, link: bool = False, token: bool = False) -> builtins.list[str]:
        """End a user's link and its sessions, their token, or by default both. Returns which of them they had."""
        wanted: dict[users.CredentialKind, bool] = {"link": link or not token, "token": token or not link}
        return await run_in_thread(lambda: [kind for kind in wanted if wanted[kind] and self._store.revoke(name, kind)])

    async def set_roles(self, name: str, roles: Sequence[str]) -> None:
        """Replace a user's roles. Their link, sessions and token continue with the new ones."""
        await run_in_thread(lambda: self._store.set_roles(name, roles))

    async def assign(
        self, name: str, *, studies: Sequence[str] = (), jobs: Sequence[str] = (), tasks: Sequence[str] = ()
    ) -> None:
        """Let an analyst query all versions of studies and get the results of those, of jobs and of tasks."""
        account = await run_in_thread(lambda: self._store.get(name))
        # The identity provider decides the roles of those who use single sign-on.
        if not name.startswith(users.SSO_PREFIX) and (account is None or "analyst" not in account.roles):
            raise InvalidArgument(
                Message.of(
                    "this member has no analyst {name!r}; to list the users' roles: {lepton user list}", name=name
                )
            )
        for assignment in await self._find(studies, jobs, tasks, is_required=True):
            await run_in_thread(partial(self._store.assign, name, *assignment))

    async def unassign(
        self, name: str, *, studies: Sequence[str] = (), jobs: Sequence[str] = (), tasks: Sequence[str] = ()
    ) -> None:
        """End assignments, also to what the analyst has proposed."""
        for assignment in await self._find(studies, jobs, tasks, is_required=True):
            await run_in_thread(partial(self._store.unassign, name, *assignment))

    async def alias(self, sso_name: str, name: str) -> None:
        """Let someone who uses single sign-on, such as `sso:00u1a2`, act under a user's name and assignments."""
        await run_in_thread(lambda: self._store.alias(sso_name, name))

    async def remove(self, name: str) -> None:
        """Delete a user, with their link, sessions, token and assignments. The audit trail keeps their name."""
        await run_in_thread(lambda: self._store.remove(name))

    async def _find(
        self, studies: Sequence[str], jobs: Sequence[str], tasks: Sequence[str] = (), *, is_required: bool = False
    ) -> Sequence[_Assignment]:
        studies, jobs, tasks = ([ids] if isinstance(ids, str) else ids for ids in (studies, jobs, tasks))
        if not all((*studies, *jobs, *tasks)) or (is_required and not (studies or jobs or tasks)):
            raise InvalidArgument("specify a study with --study ID, a job with --job ID, or a task with --task ID")
        session, get = self._session, Studies(self._session).get
        assignments: builtins.list[_Assignment] = []
        for study in studies:
            assignments.append(("study", await first_version(await get(study), get)))
        for job in jobs:
            assignments.append(("job", (await session.client.job(await session.find("job", job)))["id"]))
        for task in tasks:
            (match,) = await session.client.query(topics.TASKS, task=(await session.find("task", task)).hex())
            assignments.append(("task", match["id"]))
        return [*dict.fromkeys(assignments)]

    async def _login(self, name: str) -> Login:
        """Where a link leads."""
        web = self._session.settings.web
        if web.enabled and web.url is not None:
            return Login(web.url)
        try:
            # After a crash, the published address is stale.
            await self._session.client.status()
        except DaemonUnreachable as error:
            raise DaemonUnreachable(f"a link for {name} needs the dashboard's address, but {error}") from error
        if web.listen is None:
            self._session.say("A restart changes the link's port. To keep it, set listen under [web] in node.toml.")
        return login_of(Folder(self._session.folder))

    def _issue(self, name: str, login: Login | None, has_token: bool, valid_s: int) -> Issued:
        link = None if login is None else login.link(self._store.issue(name, "link", valid_s))
        return Issued(name, valid_s, link, self._store.issue(name, "token", valid_s) if has_token else None)


def _seconds(days: int) -> int:
    if not 1 <= days <= DAYS_MAX:
        raise InvalidArgument(f"days must be from 1 to {DAYS_MAX}, not {days}")
    return int(days * users.DAY_S)


def _validity(credential: users.Credential | None) -> Validity | None:
    if credential is None:
        return None
    return {"expires": iso(credential.expires_s * 1000), "expired": credential.is_expired}
