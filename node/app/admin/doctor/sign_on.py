"""Tests the settings of single sign-on against the provider, as far as that is possible without a person."""

from collections.abc import Iterator
from pathlib import Path

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import SignOnInfo, Snapshot
from node.app.admin.oidc import CALLBACK, Provider, ProviderError
from node.app.folder.oidc_settings import Oidc
from node.app.folder.settings import Settings

AREA = "sign-on"


async def probe_sign_on(root: Path, settings: Settings) -> SignOnInfo | None:
    """None without `[oidc]`."""
    if settings.oidc is None:
        return None
    redirect_uri = (settings.web.url or f"http://{settings.web.listen}").rstrip("/") + CALLBACK
    try:
        await Provider(root, settings.oidc, settings.network).check(redirect_uri)
    except ProviderError as error:
        return SignOnInfo(settings.oidc, redirect_uri, str(error))
    return SignOnInfo(settings.oidc, redirect_uri, None)


def sign_on(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the provider can be used, and groups that anyone at the provider might imitate."""
    if (info := snapshot.sign_on) is None:
        return
    if info.failure is None:
        message = f"reached {info.settings.issuer}, which must allow the redirect URI {info.redirect_uri}"
        yield Finding(AREA, Severity.OK, message)
    else:
        advice = "check [oidc] in node.toml, and restart the daemon if you change it; personal links still work"
        yield Finding(AREA, Severity.PROBLEM, info.failure, advice)
    if names := _keycloak_groups_without_paths(info.settings):
        message = f"a Keycloak group in any part of the realm gets a role if it is named {', '.join(names)}"
        advice = 'turn on "Full group path" in the mapper, and write paths such as "/lepton/admins" under [oidc.roles]'
        yield Finding(AREA, Severity.WARNING, message, advice)


def _keycloak_groups_without_paths(settings: Oidc) -> list[str]:
    """Keycloak's group names are unique only among siblings. Other claims may have roles, whose names are unique."""
    if "/realms/" not in settings.issuer or settings.groups_claim != "groups":
        return []
    return sorted({name for names in settings.roles.values() for name in names if not name.startswith("/")})
