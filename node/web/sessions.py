"""Exchanges login tokens for session cookies, and cookies and API tokens for users."""

from dataclasses import dataclass

from starlette.requests import Request

from node.api.http_methods import PREFIX
from node.app.folder.login import VISIT_S, Login
from node.app.folder.users import OWNER, READ_ONLY_ROLES, Account, Role, Users
from node.operator.actor import Actor
from node.web.permissions import allows


@dataclass(frozen=True, slots=True)
class User:
    """Who sent a request."""

    name: str
    roles: tuple[Role, ...]
    studies: frozenset[str] = frozenset()
    """An analyst's assignments: the ids of jobs, and of the first versions of studies."""

    @classmethod
    def of(cls, account: Account) -> "User":
        """The user with a stored record's rights."""
        return cls(account.name, account.roles, frozenset(account.assigned))

    @property
    def read_only(self) -> bool:
        """Whether the user's roles change nothing."""
        return READ_ONLY_ROLES.issuperset(self.roles)

    def may(self, action: str, *, is_assigned: bool = False) -> bool:
        """Whether to offer an action or show its content. To perform it, use `permissions.require`."""
        return allows(self.roles, action, is_assigned=is_assigned)


class Sessions:
    """Stateless sessions. A named user's cookie is bound to their link, so it ends when the link does."""

    def __init__(self, login: Login, users: Users) -> None:
        self._login = login
        self._users = users

    def open(self, token: str) -> str | None:
        """The session cookie for a login token; None if the token is not valid."""
        if self._login.admits("link", token):
            return self._login.token("visit", VISIT_S)
        if (account := self._users.holder("link", token)) is None:
            return None
        return f"{self._login.token('visit', VISIT_S, account.credentials['link'].key_sha256)}~{account.name}"

    def user(self, cookie: str) -> User | None:
        """The user of a session; None if it is not valid."""
        token, is_named, name = cookie.partition("~")
        if not is_named:
            return User(OWNER, ("admin",)) if self._login.admits("visit", token) else None
        account = self._users.get(name)
        if account is None or (link := account.credentials.get("link")) is None or link.is_expired:
            return None
        return User.of(account) if self._login.admits("visit", token, link.key_sha256) else None

    def bearer(self, token: str) -> User | None:
        """The user of an API token; None if it is not valid."""
        account = self._users.holder("token", token)
        return None if account is None else User.of(account)

    def claimed_name(self, token: str) -> str | None:
        """The existing user that an invalid link or token names. Other text may be a secret, and is never recorded."""
        account = self._users.named_by(token)
        return None if account is None else account.name


def user_of(request: Request) -> User | None:
    """The user that the guard authenticated for this request."""
    user: User | None = getattr(request.state, "user", None)
    return user


def may(request: Request, action: str, *, is_assigned: bool = False) -> bool:
    """`User.may` for the request's user."""
    user = user_of(request)
    return user is not None and user.may(action, is_assigned=is_assigned)


def is_api(request: Request) -> bool:
    """Whether a request is for the HTTP API, which takes a token instead of a cookie."""
    return f"{request.scope['path']}/".startswith(f"{PREFIX}/")


def actor_of(request: Request, user: User) -> Actor:
    """How the audit trail names the user of a request."""
    return Actor(user.name, "api" if is_api(request) else "dashboard", "admin" in user.roles)
