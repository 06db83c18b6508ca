"""Single sign-on and sign-out, with a provider and a browser that misbehave."""

import asyncio
import html
import json
import re
import socket
import sys
from contextlib import asynccontextmanager
from typing import get_args
from urllib.parse import parse_qs, urlencode, urlsplit

import pytest
from typer.testing import CliRunner

from node.api import Member
from node.app.admin import oidc
from node.app.consent.lifecycle.sign_off import AwaitsSecond, SignOff
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import Decision
from node.app.folder.oidc_settings import Oidc
from node.app.folder.settings import Folder, Network, Settings
from node.app.folder.users import Users
from node.app.operations.roles import ROLES
from node.cli.main import lepton
from node.edge.rpc import OperatorRefusal
from node.edge.rpc.actor import Actor, acting_as
from node.testing.cluster import Cluster
from node.web import access_log, pages, sessions
from tests.members.test_web import EVIL, Browser, dashboard, served
from tests.members.test_web_access import proposed, raw, signed_in
from tests.members.test_web_sub_path import free_address
from tests.tools.oidc_provider import CLIENT_ID, SECRET, running_provider

GROUPS = {"approver": ["board"], "analyst": ["research", "statistics"], "admin": ["it"]}
REQUIRED = {"client_id": CLIENT_ID, "client_secret_file": "oidc-secret", "roles": GROUPS}


@pytest.fixture
def provider(monkeypatch):
    monkeypatch.setattr(access_log, "ADDRESS_FAILURES_MAX", 50)
    with running_provider() as running:
        yield running


@asynccontextmanager
async def with_sso(issuer, **settings):
    async with Cluster(members=2, network="memory") as cluster:
        (secret := cluster["m1"].folder.root / "oidc-secret").touch(0o600)
        secret.write_text(f"{SECRET}\n")
        async with dashboard(cluster, listen=free_address(), oidc=REQUIRED | {"issuer": issuer} | settings) as parts:
            yield parts


async def callback_of(browser, provider, page="/"):
    """Begin a sign-in. Returns the path to which the provider sends the browser back."""
    status, headers, text = await browser.open(f"/sign-in?{urlencode({'next': page})}")
    assert status == 303, text
    return provider.authorize(headers["Location"]).removeprefix(f"http://{browser.address}")


async def sign_in(login, provider, **claims):
    browser = Browser(login)
    provider.claims |= claims
    browser.status, _, text = await browser.open(await callback_of(browser, provider))
    browser.text = html.unescape(text)
    return browser


async def who(browser):
    """The name and the roles in the page's header; None without a session."""
    status, _, text = await browser.open("/")
    return re.sub("<[^>]*>", "", re.search('<span class="user">.*</span>', text)[0]) if status == 200 else None


def destination(landing):
    return html.unescape(re.search('content="0;url=([^"]*)"', landing)[1])


def events(member, *names):
    lines = [line for file in AuditTrail(member.folder).files() for line in file.read_text().splitlines()]
    return [entry for entry in map(json.loads, lines) if entry["event"] in names]


async def user_command(member, *arguments):
    command = ["--dir", str(member.folder.root), "user", *arguments, "--json"]
    done = await asyncio.to_thread(CliRunner().invoke, lepton, command)
    return done.exception or json.loads(done.stdout)


async def test_a_person_gets_the_roles_of_their_groups_and_lands_on_the_page_that_they_asked_for(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        browser, page = Browser(login), "/history/audit?org=m1&data=a%2Fb"
        provider.claims = {"groups": ["statistics", "board", "IT", "canteen"], "email": "alice@north.example"}

        status, headers, _ = await browser.open(page)
        asked = parse_qs(urlsplit(headers["Refresh"].removeprefix("0;url=")).query)["next"][0]
        _, _, landing = await browser.open(await callback_of(browser, provider, asked))

        assert (status, destination(landing)) == (401, page)
        assert await who(browser) == "alice@north.example analyst approver"
        assert (await browser.open("/do/network.invite", {}))[0] == 403
        entry = events(member, "signed-in")[-1]
        assert (entry["person"], entry["fields"]["method"]) == ("sso:u1", "sso")
        assert entry["fields"]["label"] == "alice@north.example"


async def test_an_invalid_response_of_the_provider_signs_nobody_in(provider):
    faults = [
        ("claims", {"nonce": "other"}, "nonce"),
        ("claims", {"nonce": None}, "nonce"),
        ("claims", {"aud": "other"}, "aud"),
        ("claims", {"aud": [CLIENT_ID, "other"], "azp": "other"}, "azp"),
        ("claims", {"iss": "https://other.example"}, "iss"),
        ("claims", {"exp": 1}, "expired"),
        ("claims", {"sub": None}, "sub"),
        ("claims", {"sub": ""}, "sub"),
        ("claims", {"sub": "a\u202e"}, "sub"),
        ("claims", {"sub": "x" * 300}, "sub"),
        ("claims", {"groups": None, "sub": "not the one in userinfo"}, "sub"),
        ("claims", {"groups": None, "_claim_names": {"groups": "src1"}}, "too many groups"),
        ("signer", "other", "signature"),
        ("algorithm", "none", "rejected"),
        ("algorithm", "HS256", "rejected"),
        ("responses", {"/token": '{"access_token": "a", "token_type": "Bearer"}'}, "no ID token"),
        ("responses", {"/token": json.dumps({"error": EVIL})}, "alert"),
        *(("responses", {path: body}, "") for path in ("/token", "/keys") for body in ("<html>", "[]", "7", "{}")),
        *(("responses", {"/token": json.dumps({"id_token": token})}, "") for token in (7, "a.b.c", None)),
    ]
    async with with_sso(provider.issuer) as (member, login, _):
        for attribute, value, reason in faults:
            provider.reset()
            setattr(provider, attribute, value)
            browser = Browser(login)

            status, _, text = await browser.open(await callback_of(browser, provider))

            assert (status, await who(browser)) == (502, None), value
            assert EVIL not in text
            assert reason in events(member, "sign-in-failed")[-1]["fields"]["reason"], value
        assert len(events(member, "sign-in-failed")) == len(faults)


async def test_a_response_counts_once_and_only_in_the_browser_that_asked(provider):
    async with with_sso(provider.issuer) as (_, login, _):
        alice, other, copy = Browser(login), Browser(login), Browser(login)
        first, second, others = [await callback_of(browser, provider) for browser in (alice, alice, other)]
        copy.cookies = dict(alice.cookies)
        stolen_code = f"{first.partition('&')[0]}&{others.partition('&')[2]}"

        assert (await other.open(first))[0] == 401
        assert (await other.open(first.partition("&")[0]))[0] == 401
        assert (await other.open(stolen_code))[0] == 502
        assert (await alice.open(first))[0] == 200
        assert (await copy.open(first))[0] == 401
        copy.cookies = {name: value.replace("~/", "~/jobs") for name, value in copy.cookies.items()}
        assert (await copy.open(second))[0] == 401
        assert (await alice.open(second))[0] == 200
        assert [await who(browser) for browser in (alice, other, copy)] == ["sso:u1 approver", None, None]


async def test_sign_in_leads_to_no_other_site(provider):
    async with with_sso(provider.issuer) as (_, login, owner):
        for page in ("//other.example", "/\\other.example", "https://other.example", "/\t/other.example", ""):
            browser = Browser(login)

            assert destination((await browser.open(await callback_of(browser, provider, page)))[2]) == "/"
            assert (await owner.open(f"/sign-in?{urlencode({'next': page})}"))[1]["Location"] == "/"


async def test_a_person_without_a_mapped_group_is_refused_even_with_a_stored_role(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        Users(member.folder).add("sso:u1", ["admin"])
        for groups in (["canteen"], [], "boardroom", {"board": True}, [["board"]]):
            browser = await sign_in(login, provider, groups=groups, name="Alice")

            assert (browser.status, await who(browser)) == (403, None), groups
            assert "Alice is in no group that may use Lepton" in browser.text
        fields = events(member, "sign-in-failed")[0]["fields"]
        assert (fields["identity"], fields["groups"]) == ("sso:u1", ["canteen"])


@pytest.mark.tier("release")
async def test_an_absent_groups_claim_is_named_even_if_userinfo_refuses(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        for status in (200, 401):
            provider.statuses = {"/userinfo": status}
            browser = await sign_in(login, provider, groups=None, role="board", unique_name="NORTH\\alice")
            reason = events(member, "sign-in-failed")[-1]["fields"]["reason"]

            assert (browser.status, await who(browser)) == (403, None)
            assert "NORTH\\alice signed in, but the provider sent no claim groups" in browser.text
            assert "add you" not in browser.text
            assert re.match("the provider sent no claim groups, only these: .*role", reason)
            assert ("UserInfo endpoint replied with HTTP status 401" in reason) == (status == 401)
        assert "too many groups" in (await sign_in(login, provider, _claim_names={"groups": "src1"})).text


@pytest.mark.tier("release")
async def test_a_person_who_is_identified_by_a_hash_has_a_readable_name(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        browser = await sign_in(login, provider, sub="k3+Zx/9a=", email="", upn="alice@north.example", groups="it")
        await browser.confirm("/do/jobs.withdraw", {"job": await proposed(member)})
        renamed = await sign_in(login, provider, upn=EVIL)
        async with Member(member.folder.root) as client:
            entries = (await client.audit.trail(person="Alice@north.example"))["entries"]
        page = (await renamed.open("/history/audit"))[2]

        assert await who(browser) == "alice@north.example admin"
        assert [entry["event"] for entry in entries] == ["signed-in", "job-withdrawn"]
        assert entries[1]["person"] == "sso:k3+Zx/9a="
        assert "name at the provider: alice@north.example" in entries[1]["details"]
        assert "alice@north.example<br>sso:k3+Zx/9a=" in page
        assert EVIL not in page


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("settings", "claims", "userinfo"),
    [
        ({"groups_claim": "realm_access.roles"}, {"realm_access": {"roles": ["it"]}}, {}),
        ({"groups_claim": "https://north.example/groups"}, {"https://north.example/groups": "it"}, {}),
        ({}, {"groups": None}, {"groups": ["it"]}),
        ({"id_claim": "oid"}, {"sub": "pairwise", "oid": "u1", "groups": ["it"]}, {}),
    ],
    ids=["nested", "one group under a URL", "userinfo", "another id"],
)
async def test_claims_are_found_where_providers_put_them(provider, settings, claims, userinfo):
    provider.userinfo |= userinfo
    provider.metadata = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    async with with_sso(provider.issuer, **settings) as (_, login, _):
        assert await who(await sign_in(login, provider, **claims)) == "sso:u1 admin"


async def test_only_an_alias_gives_a_stored_users_name_and_never_their_roles(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        job, users = await proposed(member), Users(member.folder)
        users.add("alice", ["admin"])
        users.assign("sso:alice", "job", job)
        claims = dict.fromkeys(("sub", "preferred_username", "email", "name"), "alice") | {"groups": ["research"]}
        before = await sign_in(login, provider, **claims)
        assert '<span title="sso:alice">alice</span>' in (await before.open("/"))[2]

        await user_command(member, "alias", "sso:alice", "alice")
        after = await sign_in(login, provider)

        assert [await who(browser) for browser in (before, after)] == [None, "alice analyst"]
        assert (await after.confirm("/do/jobs.withdraw", {"job": job}))[0] in (200, 303)
        assert [user["alias_of"] for user in await user_command(member, "list")] == [None, "alice"]
        for arguments, message in (
            (("add", "sso:alice", "--role", "admin", "--token"), "is an alias of alice"),
            (("alias", "sso:bob", "nobody"), "no user"),
            (("alias", "bob", "alice"), "begins with sso:"),
            (("alias", "sso:bob", "sso:alice"), "begins with sso:"),
        ):
            assert message in str(await user_command(member, *arguments))

        users.remove("alice")
        users.add("alice", ["admin"])

        assert await who(after) is None
        assert '<span title="sso:alice">' in (await (await sign_in(login, provider)).open("/"))[2]


def test_an_alias_does_not_make_a_proposer_or_a_first_approver_another_person(tmp_path):
    sign_off, users = SignOff(Folder(tmp_path), people=2), Users(Folder(tmp_path))
    proposed_job, approved_job = (Decision(kind="job", subject=subject, title="heart") for subject in ("aa", "bb"))
    sign_off.proposers.put(b"\xaa", "sso:u1")
    with acting_as(Actor("sso:u1", "dashboard")), pytest.raises(AwaitsSecond):
        sign_off.require(approved_job)

    users.add("alice", ["approver"])
    users.alias("sso:u1", "alice")

    with acting_as(Actor("alice", "dashboard")):
        with pytest.raises(OperatorRefusal, match="you proposed this"):
            sign_off.require(proposed_job)
        with pytest.raises(AwaitsSecond):
            sign_off.require(approved_job)


async def test_an_analyst_acts_on_a_job_only_while_assigned(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        job, browser = await proposed(member), await sign_in(login, provider, groups=["research"])
        assert (await browser.open("/do/jobs.withdraw", {"job": job}))[0] == 403

        await user_command(member, "assign", "sso:u1", "--job", job)

        assert (await browser.confirm("/do/jobs.withdraw", {"job": job}))[0] in (200, 303)


async def test_sign_out_ends_the_session_here_and_at_the_provider(provider):
    async with with_sso(provider.issuer) as (member, login, _):
        browser, copy = await sign_in(login, provider), Browser(login)
        copy.cookies = dict(browser.cookies)
        assert (await browser.open("/sign-out", {}, Origin="https://other.example"))[0] == 403
        await browser.open("/sign-out")
        assert await who(copy) == "sso:u1 approver"

        url = destination((await browser.open("/sign-out", {}))[2])

        assert await who(copy) is None
        assert url.startswith(f"{provider.issuer}/logout?id_token_hint=")
        assert parse_qs(urlsplit(url).query)["post_logout_redirect_uri"] == [f"{login.address}/signed-out"]
        assert [entry["person"] for entry in events(member, "signed-out")] == ["sso:u1"]
        for metadata, text in (({"end_session_endpoint": None}, "/signed-out"), ({"issuer": "x"}, "not at your")):
            provider.reset()
            browser = await sign_in(login, provider)
            copy.cookies, provider.metadata = dict(browser.cookies), metadata
            assert text in (await browser.open("/sign-out", {}))[2]
            assert await who(copy) is None


async def test_sign_out_ends_the_session_of_a_link_and_its_streams_but_not_the_link(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0.02)
    async with served() as (member, login, owner):
        alice = await signed_in(member, login, "alice")
        for browser, link in ((alice, alice.link), (owner, login.link().removeprefix(login.address))):
            copy = Browser(login)
            copy.cookies = dict(browser.cookies)
            async with raw(copy, "GET /history?live") as (_, stream):
                await stream.readuntil(b"\n\n")
                await browser.open("/sign-out", {})
                await proposed(member)
                await stream.read()
            await browser.open(link)

            assert [(await one.open("/"))[0] for one in (copy, browser)] == [401, 200]
        assert "Refresh" not in (await copy.open("/sign-in"))[1]


async def test_a_session_expires_and_a_person_has_a_limited_number(provider, monkeypatch):
    monkeypatch.setattr(sessions, "PERSON_SESSIONS_MAX", 2)
    async with with_sso(provider.issuer, session_minutes=1) as (_, login, _):
        browsers = [await sign_in(login, provider, sub=sub) for sub in ("u2", "u1", "u1", "u1")]
        assert [await who(browser) is not None for browser in browsers] == [True, False, True, True]

        now = sessions.time()
        monkeypatch.setattr(sessions, "time", lambda: now + 61)

        assert await who(browsers[0]) is None


async def test_a_provider_that_hangs_does_not_block_links(monkeypatch):
    monkeypatch.setattr(oidc, "OPERATIONS_MAX", 1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        async with with_sso(f"http://127.0.0.1:{silent.getsockname()[1]}") as (member, login, _):
            waiting = asyncio.create_task(Browser(login).open("/sign-in"))
            connection, _ = await asyncio.get_running_loop().sock_accept(silent)

            assert "too many sign-ins" in (await Browser(login).open("/sign-in"))[2]
            assert (await (await signed_in(member, login, "alice")).open("/"))[0] == 200
            connection.close()
            status, _, text = await waiting
            assert (status, "a request to http://127.0.0.1" in text) == (502, True)


@pytest.mark.tier("release")
async def test_the_provider_is_reached_through_the_members_proxy(tmp_path):
    for name, secret in (("oidc-secret", SECRET), ("proxy", "user:password")):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(secret)
    requests = []

    async def refuse(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as proxy:
        network = Network(proxy=f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}", proxy_credentials_file="proxy")
        with pytest.raises(oidc.ProviderError, match="failed"):
            await oidc.Provider(tmp_path, Oidc(issuer="https://sso.invalid", **REQUIRED), network).sign_in_url("/")

    assert requests[0].startswith(b"CONNECT sso.invalid:443 ")
    assert b"Basic dXNlcjpwYXNzd29yZA==" in requests[0]


@pytest.mark.tier("release")
async def test_a_wrong_set_up_is_explained(provider, monkeypatch):
    async with with_sso(provider.issuer) as (member, login, _):
        secret = member.folder.root / "oidc-secret"

        async def error():
            status, _, text = await Browser(login).open("/sign-in")
            assert (status, SECRET in text, str(secret) in text) == (502, False, False)
            return html.unescape(text)

        provider.metadata = {"issuer": f"{provider.issuer}/"}
        assert "does not match" in await error()
        provider.metadata = {"token_endpoint": "http://provider.invalid/token"}
        assert "does not use HTTPS" in await error()
        provider.reset()
        secret.write_text("wrong")
        assert "invalid_client" in (await sign_in(login, provider)).text
        secret.chmod(0o644)
        assert "chmod 600" in await error()
        secret.unlink()
        assert "check client_secret_file" in await error()
        monkeypatch.setitem(sys.modules, "authlib.integrations.starlette_client", None)
        assert "pip install 'Authlib>=" in await error()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"issuer": "http://sso.north.example"}, "HTTPS"),
        ({"issuer": "http://127.0.0.1.north.example"}, "HTTPS"),
        ({"issuer": "https://sso.north.example/.well-known/openid-configuration"}, "without /.well-known/"),
        ({"id_claim": "email"}, "only administrators"),
        ({"id_claim": "preferred_username"}, "only administrators"),
        ({"roles": {"owner": ["it"]}}, "approver"),
        ({"roles": {}}, "at least 1"),
        ({}, "set listen"),
    ],
)
def test_unsafe_settings_are_refused(change, message):
    table = REQUIRED | {"issuer": "https://sso.north.example"} | change
    with pytest.raises(ValueError, match=message):
        Settings(org="m1", listen="127.0.0.1:7400", oidc=table)


@pytest.mark.tier("release")
def test_groups_can_be_mapped_to_every_role():
    assert get_args(get_args(Oidc.model_fields["roles"].annotation)[0]) == ROLES
