"""What `lepton doctor` finds out about `[oidc]`."""

from types import SimpleNamespace

import pytest

from node.app.admin.doctor import Severity
from node.app.admin.doctor.sign_on import probe_sign_on, sign_on
from node.app.admin.doctor.snapshot import SignOnInfo
from node.app.folder.oidc_settings import Oidc
from node.app.folder.settings import Settings
from tests.tools.oidc_provider import CLIENT_ID, SECRET, running_provider
from tests.tools.remote_user import write_chain

TABLE = {"client_id": CLIENT_ID, "client_secret_file": "secret", "roles": {"admin": ["admins"]}}
WEB = {"listen": "127.0.0.1:7480", "url": "https://north.example/lepton"}


async def test_the_provider_its_certificate_and_the_client_secret_are_tested(tmp_path):
    (secret := tmp_path / "secret").touch(0o600)
    secret.write_text(SECRET)
    with running_provider(write_chain(tmp_path)) as provider:

        async def finding(**changes):
            table = TABLE | {"issuer": provider.issuer, "ca_file": "issuing.pem"} | changes
            settings = Settings(org="m1", listen="127.0.0.1:7400", web=WEB, oidc=table)
            (found,) = sign_on(SimpleNamespace(sign_on=await probe_sign_on(tmp_path, settings)))
            return f"{found.severity.name}: {found.says}"

        assert await finding() == (
            f"OK: reached {provider.issuer}, which must allow the redirect URI {WEB['url']}/sign-in/callback"
        )
        for changes, cause in (
            ({"ca_file": None}, "certificate verify failed"),
            ({"issuer": f"{provider.issuer}/other"}, "does not match"),
            ({"client_id": "other"}, "refused client_id or the client secret"),
            ({"client_secret_file": "absent"}, "check client_secret_file"),
        ):
            text = await finding(**changes)
            assert (text.startswith("PROBLEM"), cause in text, SECRET in text) == (True, True, False), text
        provider.responses = {"/keys": '{"keys": []}'}
        assert "no signing keys" in await finding()


@pytest.mark.parametrize(
    ("changes", "is_warned"),
    [
        ({}, True),
        ({"roles": {"admin": ["/lepton/admins"]}}, False),
        ({"groups_claim": "realm_access.roles"}, False),
        ({"issuer": "https://north.example/adfs"}, False),
    ],
)
def test_keycloak_groups_without_paths_get_a_warning(changes, is_warned):
    settings = Oidc(**TABLE | {"issuer": "https://north.example/realms/north"} | changes)

    findings = sign_on(SimpleNamespace(sign_on=SignOnInfo(settings, "", None)))

    assert any(finding.severity is Severity.WARNING for finding in findings) == is_warned
