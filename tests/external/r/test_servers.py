"""The R client with servers that don't cooperate. Run with scripts/test --with r."""

import json

import pytest

from tests.members.test_http_api import site  # noqa: F401
from tests.tools.middleboxes import LossyProxy
from tests.tools.remote_user import web_server, write_certificate

CONNECT = "study <- lepton::connect(); print(study)"
QUERY = "ab" * 32


def as_json(document, status=200):
    return status, {}, json.dumps(document).encode()


def identifies(path, body):
    return as_json({"result": {"name": "ana\x1b[2J", "org": "north"}})


async def test_a_token_reaches_neither_a_redirect_nor_a_plain_proxy(rscript):
    with (
        web_server(identifies) as (elsewhere, stolen),
        web_server(lambda *_: (307, {"Location": elsewhere}, b"")) as (url, requests),
    ):
        proxies = {"http_proxy": elsewhere, "all_proxy": elsewhere, "no_proxy": "", "NO_PROXY": ""}
        output = await rscript("-e", CONNECT, fails=True, LEPTON_REMOTE=url, LEPTON_TOKEN="secret", **proxies)

    assert "never follows a redirect" in output
    assert (requests, stolen) == ([("/api/v1/member/whoami", "Bearer secret")], [])


async def test_the_certificate_is_verified_and_a_stored_login_is_used(rscript, tmp_path):
    certificate = write_certificate(tmp_path / "server.pem")
    with web_server(identifies, certificate) as (url, requests):
        direct = {"LEPTON_REMOTE": url, "no_proxy": "*"}
        assert "pass ca_file" in await rscript("-e", CONNECT, fails=True, LEPTON_TOKEN="other", **direct)
        (tmp_path / "lepton").mkdir()
        login = {"url": url, "token": "secret", "ca_file": str(certificate)}
        (tmp_path / "lepton" / "logins.json").write_text(json.dumps([login]))
        output = await rscript("-e", CONNECT, **direct)

    assert "as ana?[2J" in output
    assert requests == [("/api/v1/member/whoami", "Bearer secret")]


async def test_a_sign_in_page_is_not_taken_for_a_reply(rscript):
    with web_server(lambda *_: (200, {"Content-Type": "text/html"}, b"<html>Sign in")) as (url, _):
        output = await rscript("-e", CONNECT, fails=True, LEPTON_REMOTE=url, LEPTON_TOKEN="secret")

    assert "not as Lepton's API does" in output


async def test_a_lost_connection_repeats_only_the_poll_and_names_the_query(rscript):
    replies = {
        "whoami": identifies("", b""),
        "list": as_json({"result": [{"id": "cd" * 32, "name": "trial", "state": "active"}]}),
        "count": as_json({"poll": {"method": "stats.result", "arguments": {"query": QUERY}}}, 202),
        "result": (502, {}, b""),
    }
    with web_server(lambda path, _: replies[path.rpartition("/")[2]]) as (url, requests):
        script = "lepton::fed_count(lepton::connect())"
        output = await rscript("-e", script, fails=True, LEPTON_REMOTE=url, LEPTON_TOKEN="secret")

    assert 'fed_result(study, "abababab")' in output
    assert [path.rpartition("/")[2] for path, _ in requests] == ["whoami", "list", "count", *["result"] * 4]


@pytest.mark.parametrize("record", [{}, {"remembered_s": 0}], ids=["release 0.5.0", "restarted"])
async def test_a_query_is_not_asked_again_at_a_server_that_may_have_forgotten_it(rscript, record):
    replies = {
        "whoami": identifies("", b""),
        "list": as_json({"result": [{"id": "cd" * 32, "name": "trial", "state": "active"}]}),
        "count": (504, {}, b""),
        "wait": as_json({"error": {"type": "NotFound", "message": "Unknown call.", **record}}, 404),
    }
    with web_server(lambda path, _: replies[path.rpartition("/")[2]]) as (url, requests):
        script = "lepton::fed_count(lepton::connect())"
        output = await rscript("-e", script, fails=True, LEPTON_REMOTE=url, LEPTON_TOKEN="secret")

    assert "may have taken effect" in output
    assert [path.rpartition("/")[2] for path, _ in requests] == ["whoami", "list", "count", "wait"]


@pytest.mark.tier("release")
async def test_lost_requests_and_replies_ask_each_query_once(rscript, site):  # noqa: F811
    script = "study <- lepton::connect(); for (i in 1:4) { set.seed(1); print(lepton::fed_count(study)) }"
    async with site() as net, LossyProxy(net.http.base_url.port) as proxy:
        await net.study()
        token = net.analyst.headers["Authorization"].removeprefix("Bearer ")
        proxy.faults = {"count": ["timeout", "cut", "truncated", "refused"], "whoami": ["cut"], "wait": ["cut"]}

        await rscript("-e", script, LEPTON_REMOTE=f"http://{proxy.address}", LEPTON_TOKEN=token)

        assert not any(proxy.faults.values())
        assert len(await net.analyst.call("stats.list")) == 4
