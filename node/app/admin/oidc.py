"""The OpenID Connect client: the authorization code flow with PKCE, through Authlib.

Each operation reads the client secret and the provider's metadata and keys again, so rotating them needs no restart.
"""

import asyncio
import secrets
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from node.app.folder.oidc_settings import MISSING_EXTRA, Oidc, is_secure_url
from node.app.folder.proxy import read_proxy
from node.app.folder.secret_files import read_secret
from node.app.folder.settings import Network, SettingsError
from node.app.folder.users import SSO_PREFIX, is_name
from node.base.certificates import verifying_like_curl
from node.base.errors import ExplainedError

CALLBACK = "/sign-in/callback"
TIMEOUT_S = 9.0
"""Of a whole operation. The error must reach the browser before a reverse proxy gives up."""
OPERATIONS_MAX = 16
"""Concurrent operations. A provider that hangs must not take the connections that named links need."""
LABEL_CHARACTERS_MAX = 200
CLAIM_NAMES_CHARACTERS_MAX = 500
ENDPOINTS = ("authorization_endpoint", "token_endpoint", "jwks_uri")
OPTIONAL_ENDPOINTS = ("userinfo_endpoint", "end_session_endpoint")
LABEL_CLAIMS = ("preferred_username", "email", "upn", "unique_name", "name")
REFUSED_CLIENT = ("invalid_client", "unauthorized_client")


class ProviderError(ExplainedError):
    """The provider is unreachable or misconfigured, or its response is invalid."""


@dataclass(frozen=True, slots=True)
class Identity:
    """What the provider says about a person."""

    name: str
    """`sso:` and the claim that identifies the person."""
    label: str
    """A readable name, which the person may have chosen. It never decides anything."""
    groups: frozenset[str]
    missing_groups: str
    """Says that the provider sent no groups claim, and what it sent instead; empty if it sent one."""
    id_token: str = field(repr=False)


class Provider:
    """One identity provider. All methods raise `ProviderError`."""

    def __init__(self, root: Path, settings: Oidc, network: Network) -> None:
        self.settings = settings
        self._root = root
        self._network = network
        self._operations = asyncio.Semaphore(OPERATIONS_MAX)

    async def sign_in_url(self, redirect_uri: str, **parameters: str | None) -> str:
        """The provider's sign-in page for a `state`, a `nonce`, a `code_verifier` and optionally a `prompt`."""
        async with self._client() as client:
            return str((await client.create_authorization_url(redirect_uri, **parameters))["url"])

    async def identify(self, redirect_uri: str, *, code: str, nonce: str, code_verifier: str) -> Identity:
        """Redeem an authorization code, and verify the ID token's signature, issuer, audience, expiry and nonce."""
        needed = (self.settings.id_claim, self.settings.groups_claim)
        failure = ""
        async with self._client() as client:
            token = await client.fetch_access_token(redirect_uri, code=code, code_verifier=code_verifier)
            claims = await client.parse_id_token(token, nonce)
            if claims is None:
                raise ProviderError("the provider sent no ID token: allow the scope openid for this client")
            if any(_claim(claims, name) is None for name in needed) and client.server_metadata.get("userinfo_endpoint"):
                # Authlib compares the response's `sub` with the one under this key.
                userinfo, failure = await _userinfo(client, {**token, "userinfo": claims})
                claims = {**userinfo, **claims}
        name, groups = self._name(claims, failure), self._groups(claims)
        return Identity(name, _label(claims), groups, self._missing_groups(claims, failure), token["id_token"])

    async def sign_out_url(self, identity: Identity, redirect_uri: str) -> str | None:
        """The page that ends the person's session at the provider; None if it has none."""
        async with self._client() as client:
            if not client.server_metadata.get("end_session_endpoint"):
                return None
            request = await client.create_logout_url(redirect_uri, identity.id_token, client_id=client.client_id)
            return str(request["url"])

    async def check(self, redirect_uri: str) -> None:
        """Load the provider's keys, and test the client secret with an authorization code that cannot be valid."""
        async with self._client() as client:
            from authlib.common.errors import AuthlibBaseError

            if not (await client.fetch_jwk_set())["keys"]:
                raise ProviderError(f"{self.settings.issuer} publishes no signing keys")
            try:
                await client.fetch_access_token(
                    redirect_uri, code="lepton-doctor", code_verifier=secrets.token_urlsafe(32)
                )
            except AuthlibBaseError as error:
                if error.error in REFUSED_CLIENT:
                    raise ProviderError(f"the provider refused client_id or the client secret: {error}") from error

    def _name(self, claims: Mapping[str, Any], userinfo_failure: str) -> str:
        value = _claim(claims, name := self.settings.id_claim)
        if type(value) not in (str, int) or not is_name(f"{SSO_PREFIX}{value}"):
            raise ProviderError(
                f"the claim {name} is missing or not a short text: check id_claim under [oidc]{userinfo_failure}"
            )
        return f"{SSO_PREFIX}{value}"

    def _groups(self, claims: Mapping[str, Any]) -> frozenset[str]:
        groups = _claim(claims, name := self.settings.groups_claim)
        if groups is None and _claim(claims, f"_claim_names.{name}"):
            raise ProviderError(
                "the person is in too many groups for the token: have the provider send only this application's groups"
            )
        return frozenset(one for one in (groups if isinstance(groups, list) else [groups]) if isinstance(one, str))

    def _missing_groups(self, claims: Mapping[str, Any], userinfo_failure: str) -> str:
        if _claim(claims, name := self.settings.groups_claim) is not None:
            return ""
        sent = ", ".join(sorted(claims))[:CLAIM_NAMES_CHARACTERS_MAX]
        return f"the provider sent no claim {name}, only these: {sent}{userinfo_failure}"

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[Any]:
        """An Authlib client that has loaded the provider's metadata."""
        if self._operations.locked():
            raise ProviderError("too many sign-ins are waiting for the provider")
        issuer = self.settings.issuer
        async with self._operations:
            # Imports and file reads must not block consensus.
            client = await asyncio.to_thread(self._build_client)
            from authlib.common.errors import AuthlibBaseError
            from httpx2 import HTTPError, InvalidURL
            from joserfc.errors import JoseError

            try:
                async with asyncio.timeout(TIMEOUT_S):
                    metadata = await client.load_server_metadata()
                    for name in (*ENDPOINTS, *filter(metadata.get, OPTIONAL_ENDPOINTS)):
                        if not is_secure_url(metadata.get(name)):
                            raise ProviderError(f"the {name} of {issuer} is missing or does not use HTTPS")
                    methods = metadata.get("token_endpoint_auth_methods_supported")
                    if methods and "client_secret_basic" not in methods:
                        client.client_kwargs["token_endpoint_auth_method"] = "client_secret_post"
                    yield client
            except (TimeoutError, HTTPError, InvalidURL) as error:
                raise ProviderError(f"a request to {issuer} failed: {str(error) or 'no response'}") from error
            except (AuthlibBaseError, JoseError) as error:
                raise ProviderError(f"the exchange with {issuer} was rejected: {error}") from error
            except (ValueError, TypeError, KeyError, AttributeError) as error:
                # Authlib assumes that responses are JSON of the right shape.
                raise ProviderError(f"{issuer} sent a malformed response: check issuer under [oidc]") from error

    def _build_client(self) -> Any:
        try:
            authlib = import_module("authlib.integrations.starlette_client")
            file = self._root / self.settings.client_secret_file
            secret = read_secret(file, "the client secret", "client_secret_file under [oidc]")
            transport = self._transport
        except ImportError as error:
            raise ProviderError(MISSING_EXTRA) from error
        except SettingsError as error:
            raise ProviderError(str(error)) from error
        scope = " ".join(dict.fromkeys(("openid", *self.settings.scopes)))
        return authlib.OAuth().register(
            "lepton",
            client_id=self.settings.client_id,
            client_secret=secret,
            issuer=self.settings.issuer,
            server_metadata_url=f"{self.settings.issuer.rstrip('/')}/.well-known/openid-configuration",
            client_kwargs={"scope": scope, "code_challenge_method": "S256", **transport},
        )

    @cached_property
    def _transport(self) -> dict[str, Any]:
        """Arguments for httpx2. As for peers, the proxy comes from `[network]`, not from the environment."""
        from httpx2 import Proxy

        ca_file = self.settings.ca_file
        try:
            tls = ssl.create_default_context(cafile=None if ca_file is None else self._root / ca_file)
        except (OSError, ValueError) as error:
            raise SettingsError(f"cannot read certificates from {ca_file}: check ca_file under [oidc]") from error
        options: dict[str, Any] = {"verify": verifying_like_curl(tls), "trust_env": False, "timeout": TIMEOUT_S}
        proxy = read_proxy(self._root, self._network)
        if proxy is not None and proxy.is_used_for(urlsplit(self.settings.issuer).hostname or ""):
            user, _, password = (proxy.credentials or b"").decode(errors="replace").partition(":")
            options["proxy"] = Proxy(f"http://{proxy.address}", auth=(user, password) if proxy.credentials else None)
        return options


async def _userinfo(client: Any, token: Mapping[str, Any]) -> tuple[Mapping[str, Any], str]:
    """The claims of the UserInfo endpoint, or else a clause that says why there are none.

    AD FS refuses its own access tokens there. That must not hide which claim the ID token lacks.
    """
    from httpx2 import HTTPStatusError

    try:
        return await client.userinfo(token=token), ""
    except HTTPStatusError as error:
        return {}, f"; its UserInfo endpoint replied with HTTP status {error.response.status_code}"


def _label(claims: Mapping[str, Any]) -> str:
    for name in LABEL_CLAIMS:
        if isinstance(value := claims.get(name), str) and value.strip():
            return value[:LABEL_CHARACTERS_MAX]
    return ""


def _claim(claims: Mapping[str, Any], name: str) -> Any:
    """The claim with this name, which may contain dots, or else the nested claim at this path."""
    if name in claims:
        return claims[name]
    head, _, rest = name.partition(".")
    return _claim(claims[head], rest) if isinstance(claims.get(head), dict) else None
