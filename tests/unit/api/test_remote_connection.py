"""The remote client with servers that don't cooperate, and the commands that must not run remotely."""

import asyncio
import inspect
import json
import stat
import subprocess
import sys

import pytest
import typer
from typer.testing import CliRunner

import lepton
from node.api import DaemonUnreachable, InvalidArgument, Member, OutcomeUnknown
from node.api.errors import EXCEPTION_MODULES
from node.api.remote import NeedsServer, RemoteError, RemoteMember, Unauthorized, connection, errors
from node.api.remote.logins import logins_file, server_url
from node.app.operations.table import remote_commands
from node.base.errors import ExplainedError
from node.cli.main import lepton as cli
from tests.tools.remote_user import use_laptop, web_server, write_certificate

pytestmark = pytest.mark.tier("ci")

HTML = {"Content-Type": "text/html"}
IDENTITY = {"name": "ana", "org": "north", "roles": ["analyst"], "studies": [], "methods": []}
QUERY = "ab" * 32
PENDING = {"poll": {"method": "stats.result", "arguments": {"query": QUERY}}}


@pytest.fixture(autouse=True)
def laptop(monkeypatch, tmp_path):
    return use_laptop(monkeypatch, tmp_path / "laptop")


def as_json(document, status=200):
    return status, {}, json.dumps(document).encode()


def identifies(path, body):
    return as_json({"result": IDENTITY})


@pytest.mark.parametrize(
    "url",
    [
        "http://lepton.north.example",
        "http://127.0.0.1.north.example",
        "http://localhost@north.example",
        "http://0.0.0.0",
        "https://ana:secret@north.example",
        "https://north.example/?token=secret",
        "https://north.example/#secret",
        "https://north.example:99999",
        "ftp://north.example",
        "north.example",
    ],
)
def test_an_unsafe_address_is_refused_without_quoting_its_secret(url):
    with pytest.raises(InvalidArgument) as refusal:
        server_url(url)
    assert "secret" not in str(refusal.value)


def test_spellings_of_an_address_share_a_login():
    assert server_url("HTTPS://North.Example:443/Apps/lepton/") == "https://north.example/Apps/lepton"
    assert server_url("http://[::1]:8080/") == "http://[::1]:8080"


def test_a_token_is_stored_privately_only_once_it_works_and_goes_only_to_its_server():
    refusal = as_json({"error": {"type": "Unauthorized", "message": "no"}}, 401)
    with web_server(identifies) as (url, requests), web_server(lambda *_: refusal) as (other, others_requests):
        refused = CliRunner().invoke(cli, ["login", other], input="wrong\n")
        assert "wrong, expired or revoked" in str(refused.exception)
        assert not logins_file().exists()

        accepted = CliRunner().invoke(cli, ["login", f"{url}/apps/lepton/"], input="secret\r\n")
        with lepton.connect(f"{url}/apps/lepton") as member:
            member.whoami()
        with pytest.raises(Unauthorized, match="there is no token"):
            lepton.connect(other)

    assert "Logged in to north as ana" in accepted.output
    assert "secret" not in accepted.output
    assert requests == [("/apps/lepton/api/v1/member/whoami", "Bearer secret")] * 2
    assert len(others_requests) == 1
    assert stat.S_IMODE(logins_file().stat().st_mode) == 0o600
    assert CliRunner().invoke(cli, ["logout"]).exit_code == 0
    assert "secret" not in logins_file().read_text()


def test_a_token_reaches_neither_a_redirect_nor_a_plain_proxy(monkeypatch):
    with web_server(identifies) as (elsewhere, stolen):
        for name in ("http_proxy", "all_proxy"):
            monkeypatch.setenv(name, elsewhere)
        monkeypatch.setenv("no_proxy", "")
        with (
            web_server(lambda *_: (307, {"Location": elsewhere}, b"")) as (url, _),
            lepton.connect(url, token="secret") as member,
            pytest.raises(RemoteError, match="never follows a redirect"),
        ):
            member.whoami()
    assert stolen == []


def test_a_certificate_is_verified_before_the_token_is_sent(tmp_path):
    own, other = write_certificate(tmp_path / "own.pem"), write_certificate(tmp_path / "other.pem")
    with web_server(identifies, own) as (url, requests):
        for address, ca_file in ((url, None), (url, other), (url.replace("127.0.0.1", "localhost"), own)):
            with (
                lepton.connect(address, token="secret", ca_file=ca_file) as member,
                pytest.raises(RemoteError, match=r"cannot verify the certificate.*--ca-file"),
            ):
                member.whoami()
        assert requests == []

        assert CliRunner().invoke(cli, ["login", url, "--ca-file", str(own)], input="secret").exit_code == 0
        with lepton.connect(url) as member:
            assert member.whoami() == IDENTITY


@pytest.mark.parametrize(
    ("reply", "kind", "message"),
    [
        ((502, HTML, b"<h1>Bad Gateway</h1>"), DaemonUnreachable, "its proxy cannot reach Lepton"),
        ((413, HTML, b"<h1>Too Large</h1>"), RemoteError, "too large for its proxy"),
        ((200, HTML, b"<h1>Sign in</h1>"), RemoteError, "not as Lepton's API does"),
        ((403, HTML, b"<h1>Open the link from lepton web</h1>"), RemoteError, "or from another server"),
        (as_json({"error": {"type": "NotFound", "message": "No such method."}}, 404), RemoteError, "older version"),
        (as_json({"result": [{"id": 1}]}), RemoteError, "cannot understand|not as Lepton's API does"),
        (as_json({"poll": {"method": "jobs.stop", "arguments": {}}}, 202), RemoteError, "cannot understand"),
        (as_json({"error": {"type": "SystemExit", "message": "\x1b[2Jx"}}, 422), RemoteError, "^\ufffd\\[2Jx$"),
        ((200, {}, b"[" * 4000), RemoteError, "not as Lepton's API does"),
        ((200, {"Content-Disposition": "attachment"}, b" " * 5001), RemoteError, "exceeds the limit"),
        (None, DaemonUnreachable, "lost the connection.*Try again"),
    ],
)
@pytest.mark.parametrize("call", [lambda member: member.jobs.list(), lambda member: member.model_cards.create("ab")])
def test_a_bad_reply_is_explained_and_only_a_lost_one_is_requested_again(monkeypatch, call, reply, kind, message):
    monkeypatch.setattr(connection, "REPLY_BYTES_MAX", 5000)
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0, 0))
    with (
        web_server(lambda *_: reply) as (url, requests),
        lepton.connect(url, token="secret") as member,
        pytest.raises(kind, match=message),
    ):
        call(member)
    assert len(requests) == (3 if kind is DaemonUnreachable else 1)


def test_a_query_is_asked_once_and_named_when_the_connection_drops(monkeypatch):
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0, 0))
    with (
        web_server(lambda path, _: as_json(PENDING, 202) if path.endswith("count") else None) as (url, requests),
        lepton.connect(url, token="secret") as member,
        pytest.raises(DaemonUnreachable, match=f"The query continues.*lepton stats show {QUERY[:8]}"),
    ):
        member.stats.count()
    assert [path.rpartition("/")[2] for path, _ in requests] == ["count", "result", "result", "result"]


@pytest.mark.parametrize(
    ("call", "kind"),
    [(lambda member: member.jobs.list(), DaemonUnreachable), (lambda member: member.jobs.stop("ab"), OutcomeUnknown)],
    ids=["read", "change"],
)
def test_only_a_change_has_an_unknown_outcome_when_its_poll_is_lost(monkeypatch, call, kind):
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0, 0))
    running = as_json({"poll": {"method": "calls.wait", "arguments": {"call": "key"}}}, 202)
    with (
        web_server(lambda path, _: None if path.endswith("wait") else running) as (url, _),
        lepton.connect(url, token="secret") as member,
        pytest.raises(DaemonUnreachable, match="lost the connection") as lost,
    ):
        call(member)
    assert type(lost.value) is kind


@pytest.mark.parametrize(
    ("record", "sends"),
    [({}, 1), ({"remembered_s": 0}, 1), ({"remembered_s": 600}, connection.SENDS_MAX), (None, 1)],
    ids=["release 0.5.0", "restarted", "never arrived", "unreachable"],
)
def test_a_call_is_sent_again_only_if_the_server_proves_that_it_never_arrived(monkeypatch, record, sends):
    monkeypatch.setattr(connection, "RETRY_PAUSES_S", (0, 0))

    def reply(path, _):
        if record is None or not path.endswith("wait"):
            return 504, HTML, b""
        return as_json({"error": {"type": "NotFound", "message": "Unknown call.", **record}}, 404)

    with (
        web_server(reply) as (url, requests),
        lepton.connect(url, token="secret") as member,
        pytest.raises(DaemonUnreachable, match=r"status 504.*may have taken effect"),
    ):
        member.stats.count()
    assert sum(path.endswith("count") for path, _ in requests) == sends


async def test_an_interrupted_query_is_named():
    said = []
    with web_server(lambda *_: as_json(PENDING | {"notices": ["waiting"]}, 202)) as (url, _):

        def interrupt(notice):
            said.append(notice)
            if notice == "waiting":
                asking.cancel()

        async with RemoteMember(url, token="secret", say=interrupt) as member:
            asking = asyncio.create_task(member.stats.count())
            await asyncio.wait([asking])
    assert f"lepton stats cancel {QUERY[:8]}" in said[-1]


@pytest.mark.parametrize("kind", [kind for kind in EXCEPTION_MODULES if kind != "NeedsServer"])
def test_each_known_error_is_raised_as_itself(kind):
    error = errors.exception_of({"type": kind, "message": "why"})
    assert (type(error).__name__, str(error), isinstance(error, ExplainedError)) == (kind, "why", True)


def test_what_the_api_lacks_needs_the_server():
    with web_server(identifies) as (url, requests), lepton.connect(url, token="secret") as member:
        assert set(dir(member)) >= {name for name, _ in inspect.getmembers(Member) if not name.startswith("_")}
        for call in (
            lambda: member.keys,
            lambda: member.ledger.blocks(),
            lambda: member.halt(5),
            lambda: member.jobs.logs("ab"),
            lambda: member.programs.forbid("ab"),
            lambda: member.model_cards.create("ab", evaluate=True),
        ):
            with pytest.raises(NeedsServer, match="must be used on the member's server"):
                call()
    assert requests == []


def all_commands():
    root = typer.main.get_command(cli)
    for name in root.list_commands(None):
        for subcommand in getattr(root.get_command(None, name), "commands", None) or [None]:
            yield (name,) if subcommand is None else (name, subcommand)


@pytest.mark.tier("release")
def test_every_other_command_says_that_it_needs_the_server(laptop):
    listed = {(name, one)[: 1 + bool(one)] for name, group in remote_commands().items() for one in group or [""]}
    commands, url = set(all_commands()), "https://north.example"
    assert listed <= commands

    for words in commands - listed:
        for arguments in (words, (*words, "--why", "--help"), (words[0], "--", *words[1:])):
            result = CliRunner().invoke(cli, ["--remote", url, *arguments], env={"LEPTON_DIR": "north"})
            assert f"`lepton {' '.join(words)}` needs the server" in str(result.exception), arguments
    assert "unset LEPTON_REMOTE" in str(CliRunner().invoke(cli, ["init"], env={"LEPTON_REMOTE": url}).exception)
    assert CliRunner().invoke(cli, ["--remote", url, "job", "logs", "--help"]).exit_code == 0
    assert "either --dir" in str(CliRunner().invoke(cli, ["--remote", url, "--dir", "north", "status"]).exception)
    assert "needs an address" in str(CliRunner().invoke(cli, ["--remote", "", "status"]).exception)
    assert list(laptop.iterdir()) == []


def test_local_use_does_not_import_the_http_client():
    commands = ("main", "admin.status", "statistics.stats", "jobs.actions", "models.model")
    modules = ", ".join([*(f"node.cli.{name}" for name in commands), "node.api.blocking"])
    subprocess.run([sys.executable, "-c", f"import sys, {modules}; sys.exit('httpx2' in sys.modules)"], check=True)


@pytest.mark.tier("release")
@pytest.mark.parametrize(("text", "notes"), [("Run `lepton study\namend`.", 1), ("Run `lepton doctor`.", 0)])
def test_a_command_in_plain_text_gets_a_note_and_json_has_the_code(text, notes, monkeypatch):
    monkeypatch.setenv("LEPTON_TOKEN", "secret")
    with web_server(lambda *_: as_json({"error": {"type": "InvalidArgument", "message": text}}, 422)) as (url, _):
        command = [sys.executable, "-m", "node.cli", "--remote", url, "study", "list", "--json"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)

    assert json.loads(result.stdout) == {"error": text, "code": "invalid-argument"}
    assert result.stderr.count(f"start it with: lepton --remote {url}\n") == notes
