"""Exchanges login tokens and verified identities for session cookies, and cookies and API tokens for users."""

import secrets
from dataclasses import dataclass
from time import time

from starlette.requests import Request

from node.api.http.methods import PREFIX
from node.app.admin.oidc import Identity
from node.app.folder.login import VISIT_S, Login
from node.app.folder.users import OWNER, Users
from node.app.operations.roles import Role
from node.edge.rpc.actor import Actor
from node.web.permissions import User

PERSON_SESSIONS_MAX = 32
"""Of one person with single sign-on. A further one ends their oldest."""


@dataclass(frozen=True, slots=True)
class _SsoSession:
    identity: Identity
    name: str
    """The identity's name, or that of the user whose alias it was at sign-in."""
    roles: tuple[Role, ...]
    expires_s: float


class Sessions:
    """A link's session is a signed cookie that is bound to the link. Those of single sign-on are kept in memory."""

    def __init__(self, login: Login, users: Users) -> None:
        self._login = login
        self._users = users
        self._sso: dict[str, _SsoSession] = {}
        self._signed_out: dict[str, float] = {}
        """When each signed token of a closed session can be forgotten. A link yields at most one for each second."""

    def open(self, token: str) -> str | None:
        """The session cookie for a login token; None if the token is not valid."""
        if self._login.admits("link", token):
            return self._visit("")
        if (account := self._users.holder("link", token)) is None:
            return None
        return f"{self._visit(account.credentials['link'].key_sha256)}~{account.name}"

    def open_sso(self, identity: Identity, roles: tuple[Role, ...], valid_s: int) -> str:
        """The session cookie for a person whom the provider has vouched for."""
        self._sso = {cookie: session for cookie, session in self._sso.items() if session.expires_s > time()}
        own = [cookie for cookie, session in self._sso.items() if session.identity.name == identity.name]
        if len(own) >= PERSON_SESSIONS_MAX:
            del self._sso[own[0]]
        cookie = secrets.token_urlsafe(32)
        self._sso[cookie] = _SsoSession(identity, self._users.resolve(identity.name), roles, time() + valid_s)
        return cookie

    def close(self, cookie: str) -> Identity | None:
        """End a valid session. Returns its identity if it came from single sign-on."""
        if (session := self._sso.pop(cookie, None)) is not None:
            return session.identity
        self._signed_out = {token: until_s for token, until_s in self._signed_out.items() if until_s > time()}
        self._signed_out[cookie.partition("~")[0]] = time() + VISIT_S
        return None

    def user(self, cookie: str) -> User | None:
        """The user of a session; None if it is not valid."""
        if (session := self._sso.get(cookie)) is not None:
            return self._sso_user(session)
        token, is_named, name = cookie.partition("~")
        if token in self._signed_out:
            return None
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

    def _visit(self, subject: str) -> str:
        # Tokens that expire in the same second are equal, and a new session must not repeat a closed one.
        tokens = (self._login.token("visit", valid_s, subject) for valid_s in range(VISIT_S, 0, -1))
        return next((token for token in tokens if token not in self._signed_out), "")

    def _sso_user(self, session: _SsoSession) -> User | None:
        """Roles come only from the provider. A new alias ends the session, so that nobody has two names at once."""
        if session.expires_s <= time() or self._users.resolve(session.identity.name) != session.name:
            return None
        account = self._users.get(session.name)
        assigned = frozenset(() if account is None else account.assigned)
        has_alias = session.name != session.identity.name
        return User(session.name, session.roles, assigned, "" if has_alias else session.identity.label)


def user_of(request: Request) -> User | None:
    """The user that the guard authenticated for this request."""
    user: User | None = getattr(request.state, "user", None)
    return user


def may(request: Request, action: str, *, is_assigned: bool = False) -> bool:
    """`User.may` for the request's user."""
    user = user_of(request)
    return user is not None and user.may(action, is_assigned=is_assigned)


RIGHTS_CHANGED = "Your access changed during the call, so its reply is withheld. It may have taken effect."


def keeps_rights(before: User | None, now: User | None) -> bool:
    """Whether what was begun for a user may still be sent to it."""
    if before is None or now is None:
        return before is None
    return set(before.roles) <= set(now.roles) and before.studies <= now.studies


def is_api(request: Request) -> bool:
    """Whether a request is for the HTTP API, which takes a token instead of a cookie."""
    return f"{request.scope['path']}/".startswith(f"{PREFIX}/")


def actor_of(request: Request, user: User) -> Actor:
    """How the audit trail names the user of a request."""
    return Actor(user.name, "api" if is_api(request) else "dashboard", "admin" in user.roles)
