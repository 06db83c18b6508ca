"""Exchanges login tokens for session cookies, and cookies for users."""

from dataclasses import dataclass

from starlette.requests import Request

from node.app.folder.login import VISIT_S, Login
from node.app.folder.web_users import OWNER, WebUsers


@dataclass(frozen=True, slots=True)
class User:
    """Who sent a request."""

    name: str
    read_only: bool


class Sessions:
    """Stateless sessions. A named user's cookie is bound to their link, so it ends when the link does."""

    def __init__(self, login: Login, users: WebUsers) -> None:
        self._login = login
        self._users = users

    def open(self, token: str) -> str | None:
        """The session cookie for a login token; None if the token is not valid."""
        if self._login.admits("link", token):
            return self._login.token("visit", VISIT_S)
        if (user := self._users.holder(token)) is None:
            return None
        return f"{self._login.token('visit', VISIT_S, user.key_sha256)}~{user.name}"

    def user(self, cookie: str) -> User | None:
        """The user of a session; None if it is not valid."""
        token, is_named, name = cookie.partition("~")
        if not is_named:
            return User(OWNER, read_only=False) if self._login.admits("visit", token) else None
        user = self._users.get(name)
        if user is None or user.is_expired or not self._login.admits("visit", token, user.key_sha256):
            return None
        return User(user.name, user.read_only)


def user_of(request: Request) -> User | None:
    """The user that the guard authenticated for this request."""
    user: User | None = getattr(request.state, "user", None)
    return user


def is_read_only(request: Request) -> bool:
    """Whether a page must omit forms and anything that may quote the member's data."""
    user = user_of(request)
    return user is None or user.read_only
