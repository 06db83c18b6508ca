"""The `[oidc]` table of node.toml."""

import re
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from node.base.extras import install_extra

MISSING_EXTRA = f"single sign-on needs Authlib. Install it: {install_extra('oidc')}"
PROFILE_CLAIMS = frozenset(
    {"email", "name", "given_name", "middle_name", "family_name", "nickname", "preferred_username", "phone_number"}
)
"""Users can change these at many providers, and they need not be unique (OpenID Connect Core, section 5.7)."""
_URL = re.compile(
    r"(https://([\w.-]+|\[[0-9a-f:]+\])|http://(localhost|127\.0\.0\.1|\[::1\]))(:\d{1,5})?(/[!-~]*)?", re.ASCII
)


def is_secure_url(url: object) -> bool:
    """Whether this is an HTTPS URL, or an HTTP URL on loopback, without credentials."""
    return isinstance(url, str) and _URL.fullmatch(url) is not None


def _check_issuer(url: str) -> str:
    if not is_secure_url(url) or re.search(r"[?#]|/\.well-known/", url):
        raise ValueError('expected an HTTPS URL without /.well-known/, such as "https://sso.north.example"')
    return url


def _check_claim(claim: str) -> str:
    if claim in PROFILE_CLAIMS:
        raise ValueError(f"users may be able to change their {claim}; use a claim that only administrators can set")
    return claim


_Text = Annotated[str, Field(min_length=1)]


class Oidc(BaseModel):
    """Single sign-on with OpenID Connect. Needs the `oidc` extra and `listen` under `[web]`.

    See docs/dashboard.md#single-sign-on.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    issuer: Annotated[str, AfterValidator(_check_issuer)]
    """The provider's issuer URL, exactly as in its discovery document."""
    client_id: _Text
    """The id under which the dashboard is registered at the provider."""
    client_secret_file: _Text
    """A file with the client secret, which is read at each sign-in. Other users must not be able to read it."""
    roles: Annotated[
        dict[Literal["viewer", "auditor", "analyst", "approver", "admin"], tuple[_Text, ...]], Field(min_length=1)
    ]
    """The groups that have each role, such as `{ approver = ["ethics-board"] }`."""
    groups_claim: Annotated[_Text, AfterValidator(_check_claim)] = "groups"
    """The claim that lists a person's groups, in the ID token or else in the UserInfo response. Dots select a nested
    claim, such as `realm_access.roles`."""
    id_claim: Annotated[_Text, AfterValidator(_check_claim)] = "sub"
    """The claim that identifies a person. It must be unique and permanent, and only administrators may set it."""
    scopes: tuple[_Text, ...] = ("profile", "email")
    """The scopes to request besides `openid`."""
    session_minutes: Annotated[int, Field(ge=1, le=720)] = 720
    """How long a session lasts. A change of groups takes effect at the next sign-in."""
    ca_file: str | None = None
    """A PEM file with the authorities to trust for the provider's certificate. Default: those of the system."""
