"""Clients behind a proxy that loses requests and replies. Nothing may be proposed or asked twice."""

from contextlib import AsyncExitStack
from urllib.parse import urlsplit

import pytest

from node.api import DaemonUnreachable
from node.api.http_methods import KEY_HEADER, path_of
from node.api.remote import RemoteMember, connection
from tests.members.test_http_api import site  # noqa: F401
from tests.members.test_web import dashboard
from tests.tools.middleboxes import LossyProxy
from tests.tools.remote_user import token_of, use_laptop

pytestmark = pytest.mark.slow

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
