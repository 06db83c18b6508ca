"""API tokens, the limit on failed sign-ins, and what the audit trail records of them."""

import asyncio
import json
import socket
from contextlib import closing

import pytest
from starlette.requests import Request

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.folder.users import Users
from node.web import access_log
from tests.members.test_web import Browser, served
from tests.members.test_web_access import proposed, signed_in

DOCUMENT = "/api/v1/openapi.json"


def entries(member, *events):
    lines = [line for path in AuditTrail(member.folder).files() for line in path.read_text().splitlines()]
    return [entry for entry in map(json.loads, lines) if entry["event"] in events]


async def status_with(login, token, **headers):
    return (await Browser(login).open(DOCUMENT, Authorization=f"Bearer {token}", **headers))[0]


async def test_a_token_works_only_in_the_api_and_only_until_it_ends():
    async with served() as (member, login, owner):
        users, ann = Users(member.folder), await signed_in(member, login, "ann", roles=["analyst"])
        token = users.issue("ann", "token", 600)

        assert await status_with(login, token) == 200
        assert await status_with(login, ann.link.partition("=")[2]) == 401
        assert await status_with(login, login.token("link", 600)) == 401
        assert (await Browser(login).open(f"/enter?token={token}"))[0] == 401
        assert (await Browser(login).open("/", Authorization=f"Bearer {token}"))[0] == 401
        status, headers, text = await owner.open(DOCUMENT)
        assert (status, headers["WWW-Authenticate"], json.loads(text)["error"]["type"]) == (
            401,
            "Bearer",
            "Unauthorized",
        )
        stored = b"".join(path.read_bytes() for path in member.folder.root.rglob("*") if path.is_file())
        assert token.partition("~")[2].encode() not in stored

        renewed = users.issue("ann", "token", 600)
        assert [await status_with(login, one) for one in (token, renewed)] == [401, 200]
        users.revoke("ann", "token")
        assert await status_with(login, renewed) == 401
        assert await status_with(login, users.issue("ann", "token", 0)) == 401
        assert (await ann.open("/"))[0] == 200


async def test_failures_are_limited_and_counted_but_lock_nobody_out():
    async with served() as (member, login, _):
        ann = await signed_in(member, login, "ann")
        token, stranger = Users(member.folder).issue("ann", "token", 600), Browser(login)

        # Without a proxy in the settings, the header means nothing.
        statuses = [await status_with(login, f"ann~{at}", **{"X-Forwarded-For": f"192.0.2.{at}"}) for at in range(14)]
        status, headers, _ = await stranger.open("/enter?token=a-secret")

        assert statuses == [401] * 10 + [429] * 4
        assert (status, 0 < int(headers["Retry-After"]) <= 600) == (429, True)
        assert [await status_with(login, token), (await stranger.open(ann.link))[0]] == [200, 200]
        failures = [entry["fields"] for entry in entries(member, "sign-in-failed")]
        assert failures == [{"user": "ann", "method": "token", "address": "127.0.0.1"}] * 10


async def test_behind_a_proxy_each_client_has_its_own_limit_and_all_share_another():
    with socket.create_server(("127.0.0.1", 0)) as free:
        listen = f"127.0.0.1:{free.getsockname()[1]}"
    async with served(listen=listen, url="https://lepton.example") as (member, login, _):

        async def fail(forwarded):
            return await status_with(login, "a-secret", **{"X-Forwarded-For": forwarded})

        # The client chooses all entries but the last, and the last half of an IPv6 address.
        assert [await fail(f"192.0.2.{at}, 2001:db8::{at}") for at in range(11)] == [401] * 10 + [429]
        assert [await fail(f"198.51.100.{at}") for at in range(41)] == [401] * 40 + [429]

        failures = entries(member, "sign-in-failed")
        assert (len(failures), failures[-1]["fields"]["forwarded_for"]) == (50, "198.51.100.39")
        assert "a-secret" not in str(failures)


@pytest.mark.parametrize(
    ("header", "address"),
    [
        ("192.0.2.1:80, 198.51.100.7:51234", "198.51.100.7"),
        ("[2001:db8::7]:51234", "2001:db8::7"),
        ("[2001:DB8::7]", "2001:db8::7"),
        ("[fe80::7%eth0]:443", "fe80::7"),
        ("2001:db8::7:443", "2001:db8::7:443"),
        ("2001:db8::7:51234", "2001:db8::7"),
        ("2001:db8:0:0:0:0:0:7:443", "2001:db8::7"),
        *((header, None) for header in ("192.0.2.1, unknown", "198.51.100.7:http", "[north]:1", ":51234", "")),
    ],
)
async def test_a_forwarded_address_is_read_without_its_port(tmp_path, header, address):
    trail = AuditTrail(Folder(tmp_path))
    request = Request({"type": "http", "headers": [(b"x-forwarded-for", header.encode())], "client": ("127.0.0.1", 1)})

    with closing(access_log.AccessLog(trail, has_proxy=True)) as log:
        await log.failed(request, "link")

    assert json.loads(trail.files()[0].read_text())["fields"].get("forwarded_for") == address


async def test_a_quota_reports_its_excess_and_starts_again():
    reported = asyncio.Queue()
    quota = access_log.Quota(1, 2, 0, reported.put_nowait)

    assert [quota.admit(key) for key in "aabcd"] == [True, False, True, False, False]
    assert await reported.get() == 3
    assert quota.admit("a")
    quota.end_window()


async def test_sign_ins_denials_downloads_and_changes_of_access_are_in_the_trail():
    async with served() as (member, login, _):
        job, ann = await proposed(member), await signed_in(member, login, "ann", roles=["auditor"])
        token = Users(member.folder).issue("ann", "token", 600)
        await ann.open("/do/jobs.withdraw", {"job": job})
        await ann.open(f"/history/transactions/{job}/proof.json")
        assert [await status_with(login, token) for _ in range(3)] == [200] * 3
        Users(member.folder).remove("ann")

        by_ann = [entry for entry in entries(member, "signed-in", "denied", "downloaded") if entry["person"] == "ann"]
        changes = entries(member, "user-added", "link-issued", "token-issued", "user-removed")
        assert [(entry["event"], entry["via"], entry["fields"].get("action")) for entry in by_ann] == [
            ("signed-in", "dashboard", None),
            ("denied", "dashboard", "jobs.withdraw"),
            ("downloaded", "dashboard", "ledger.prove_transaction"),
            ("signed-in", "api", None),
        ]
        assert [(entry["via"], entry["fields"]["user"]) for entry in changes] == [("command", "ann")] * 4


async def test_without_a_trail_nothing_is_downloaded_but_access_can_end():
    async with served() as (member, login, owner):
        job, ann = await proposed(member), await signed_in(member, login, "ann")
        member.folder.audit.rename(member.folder.root / "moved")
        member.folder.audit.write_text("")

        status, headers, text = await owner.open(f"/history/transactions/{job}/proof.json")
        Users(member.folder).revoke("ann", "link")

        assert (status, "Content-Disposition" in headers, "downloads are paused" in text) == (503, False, True)
        assert (await ann.open("/"))[0] == 401
