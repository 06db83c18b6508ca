"""Clients behind a proxy that loses requests and replies. Nothing may be proposed or asked twice."""

import asyncio
import re
import shutil
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from urllib.parse import urlsplit

import httpx2
import pytest

from node.api import DaemonUnreachable
from node.api.http.methods import KEY_HEADER, path_of
from node.api.remote import RemoteMember, connection
from node.app.folder.users import Users
from node.web import actions, history, server
from node.web.api import calls
from node.web.api.calls import Calls
from node.web.api.endpoints import Api
from node.web.api.operations import HANDLERS
from tests.members.test_http_api import site  # noqa: F401
from tests.members.test_web import dashboard, eventually, served
from tests.members.test_web_access import proposed
from tests.members.test_web_sub_path import free_address
from tests.tools.middleboxes import LossyProxy
from tests.tools.remote_user import token_of, use_laptop, write_chain

FAULTS = ("timeout", "cut", "truncated", "refused")


async def test_each_call_takes_effect_once_and_a_restart_is_reported(site, monkeypatch, tmp_path):  # noqa: F811
    use_laptop(monkeypatch, tmp_path / "laptop")
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0, 0, 0))
    async with site() as net, LossyProxy(net.http.base_url.port) as proxy:
        (file := tmp_path / "study.toml").write_text(net.study_text())
        token = token_of(net.member, "ida", "analyst")
        async with RemoteMember(f"http://{proxy.address}", token=token, say=lambda _: None) as member:
            # The first proposal gets the question, and the second confirms it.
            proxy.faults = {"propose": ["cut", "timeout"], "wait": ["refused", "truncated"]}
            study = (await member.studies.propose(file)).id
            proxy.faults = {"list": list(FAULTS[:3]), "file": ["cut"]}
            assert [one["id"] for one in await member.studies.list()] == [study]
            assert await member._session.connection.upload(b"parameters")
            await net.approver.call("studies.approve", study=study, data_set="trial")

            asked = []
            for fault in FAULTS:
                proxy.faults = {"count": [fault], "result": [fault]}
                asked.append((await member.stats.count()).id)
            assert sorted(one["id"] for one in await member.stats.list()) == sorted(asked)

            async with AsyncExitStack() as servers:

                async def restart():
                    net.member.folder.web.unlink()
                    _, login, _ = await servers.enter_async_context(dashboard(net.cluster))
                    return urlsplit(login.address).port

                proxy.faults, proxy.restart = {"count": ["cut"]}, restart
                with pytest.raises(DaemonUnreachable, match=r"has restarted.*may have taken effect"):
                    await member.stats.count()
                assert len(await member.stats.list()) == len(asked) + 1


async def test_a_repeated_request_with_a_key_gets_the_first_reply(site):  # noqa: F811
    async with site() as net:
        await net.study()

        async def count(key, **arguments):
            headers = {**net.analyst.headers, KEY_HEADER: key}
            return await net.http.post(path_of("stats.count"), json=arguments, headers=headers)

        first, again, other = await count('"k1"', wait_s=40), await count("k1", wait_s=40), await count("k1")

        assert first.is_success
        assert again.content == first.content or first.status_code == 202
        assert (other.status_code, other.json()["error"]["type"]) == (422, "InvalidArgument")
        assert len(await net.analyst.call("stats.list")) == 1


@asynccontextmanager
async def nginx(folder, upstream):
    """Yields the address of a TLS proxy that waits for a reply for one second."""
    address, chain = free_address(), write_chain(folder)
    paths = "".join(f"{kind}_temp_path {folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (file := folder / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {folder}/nginx.pid; events {{}} http {{ {paths} server {{"
        f"listen {address} ssl; ssl_certificate {chain}; ssl_certificate_key {chain}; access_log {folder}/access.log;"
        f"proxy_read_timeout 1s; location / {{ proxy_pass {upstream}; }} }} }}"
    )
    process = await asyncio.create_subprocess_exec("nginx", "-e", "stderr", "-c", file, stderr=subprocess.DEVNULL)
    try:
        # It writes this file once it listens.
        await eventually((folder / "nginx.pid").exists)
        yield f"https://{address}"
    finally:
        process.terminate()
        await process.wait()


@pytest.mark.tier("release")
@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
async def test_a_proposal_that_outlasts_the_timeout_of_nginx_is_made_once(site, monkeypatch, tmp_path):  # noqa: F811
    use_laptop(monkeypatch, tmp_path / "laptop")
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0,) * 60)
    propose, log = HANDLERS["studies.propose"], tmp_path / "access.log"

    async def propose_slowly(*arguments, **named):
        outcome = await propose(*arguments, **named)
        await eventually(lambda: re.search(r'calls/wait \S+" 504', log.read_text()))
        return outcome

    monkeypatch.setitem(HANDLERS, "studies.propose", propose_slowly)
    async with site() as net, nginx(tmp_path, str(net.http.base_url).rstrip("/")) as url:
        (file := tmp_path / "study.toml").write_text(net.study_text())
        token = token_of(net.member, "ida", "analyst")
        async with RemoteMember(url, token=token, ca_file=tmp_path / "issuing.pem", say=lambda _: None) as member:
            study = (await member.studies.propose(file)).id

        assert [one["id"] for one in await net.analyst.call("studies.list")] == [study]


@pytest.mark.tier("release")
async def test_unfinished_api_calls_do_not_block_a_form(monkeypatch):
    async def never_reply(*_arguments):
        await asyncio.Event().wait()

    monkeypatch.setattr(Api, "_perform", never_reply)
    monkeypatch.setattr(calls, "USER_CALLS_MAX", 1)
    monkeypatch.setattr(server, "Calls", partial(Calls, reply_s=0.05))
    async with served() as (member, login, browser), httpx2.AsyncClient(trust_env=False) as http:
        headers = {"Authorization": f"Bearer {token_of(member, 'ida', 'admin')}"}
        await browser.open(f"/enter?token={Users(member.folder).issue('ida', 'link', 3600)}")
        replies = [await http.post(login.address + path_of("jobs.list"), json={}, headers=headers) for _ in range(2)]

        status, *_ = await asyncio.to_thread(browser._open, "/do/jobs.withdraw", {"job": await proposed(member)}, {})

        assert [reply.status_code for reply in replies] == [202, 429]
        assert status in (200, 202, 303)


@pytest.mark.tier("release")
async def test_a_slow_form_continues_behind_a_page_and_a_reload_does_not_repeat_it(monkeypatch):
    perform, runs, finished = actions.perform, [], asyncio.Event()

    async def perform_slowly(*arguments):
        runs.append(arguments[2])
        await finished.wait()
        return await perform(*arguments)

    monkeypatch.setattr(server, "Calls", partial(Calls, reply_s=0.05))
    async with served() as (member, _, browser):
        job = await proposed(member)
        fields = [*await browser.confirmed("/do/jobs.withdraw", {"job": job, "_back": "/jobs"}), ("_key", "k1")]
        monkeypatch.setattr(actions, "perform", perform_slowly)

        status, headers, page = await asyncio.to_thread(browser._open, "/do/jobs.withdraw", fields, {})
        finished.set()
        result = await browser.open(headers["Refresh"].removeprefix("0;url="))
        reloaded = await browser.open("/do/jobs.withdraw", fields)

        assert (status, "Still working" in page) == (202, True)
        assert result[0] in (200, 303)
        assert reloaded[::2] == result[::2]
        assert runs == [{"job": job}]
        assert member.up.backend.jobs(bytes.fromhex(job))[0]["state"] != "proposed"
        assert "Check before you repeat" in (await browser.open("/do/jobs.withdraw?call=forgotten"))[2]


@pytest.mark.tier("release")
async def test_a_slow_download_redirects_until_it_is_ready_and_is_recorded_once(monkeypatch):
    export, runs, finished = history.trail_csv, [], asyncio.Event()

    async def export_slowly(request, filters):
        runs.append(filters["since"])
        await finished.wait()
        return await export(request, filters)

    monkeypatch.setattr(history, "trail_csv", export_slowly)
    monkeypatch.setattr(server, "Calls", partial(Calls, reply_s=0.05))
    async with served() as (_, _, browser):
        address = "/history/audit/trail.csv?since=2001-01-01"
        for _ in range(2):
            status, headers, _ = await asyncio.to_thread(browser._open, address, None, {})
            assert status == 303
            address = headers["Location"]
        finished.set()

        status, headers, _ = await browser.open(address.replace("redirects=2", "redirects=15"))
        assert (status, runs) == (200, ["2001-01-01"])
        assert "audit-trail.csv" in headers["Content-Disposition"]

        reloaded = await browser.open(address)
        assert runs == ["2001-01-01"] * 2
        assert reloaded[2].count(",Downloaded,") == 1
