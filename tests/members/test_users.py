"""`lepton user`, and the store that it shares with `lepton web`."""

import asyncio
import hashlib
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from typer.testing import CliRunner

from node.app.folder.settings import Folder, Settings, write_settings
from node.app.folder.users import Users
from node.cli.main import lepton
from tests.members.test_web import Browser, served


def run(folder, *words):
    """A command's JSON, or its error message."""
    done = CliRunner().invoke(lepton, ["--dir", str(folder.root), *words, "--json"])
    return str(done.exception) if done.exception else json.loads(done.stdout)


@pytest.fixture
def folder(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:7400"))
    return Folder(tmp_path)


def test_a_user_is_managed_without_the_daemon(folder):
    users = Users(folder)
    token = run(folder, "user", "add", "ann", "--role", "auditor,analyst", "--token", "--days", "2")["token"]
    assert users.holder("token", token).roles == ("auditor", "analyst")

    assert run(folder, "user", "roles", "ann", "approver")["roles"] == ["approver"]
    assert users.holder("token", token).roles == ("approver",)
    assert run(folder, "user", "revoke", "ann")["token"] is None
    assert users.holder("token", token) is None
    token = run(folder, "user", "renew", "ann", "--token")["token"]
    assert [(one["user"], one["token"]["expired"]) for one in run(folder, "user", "list")] == [("ann", False)]
    assert run(folder, "user", "remove", "ann") == {"removed": "ann"}
    assert (users.holder("token", token), run(folder, "user", "list")) == (None, [])


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("add ann --role admin --token", "already exists"),
        ("add ben --role boss --token", "unknown role 'boss'"),
        ("add ../ben --role admin --token", "invalid user name"),
        ("add owner --role admin --token", "reserved"),
        ("add ben --role admin", "needs the dashboard's address"),
        ("renew ann", "--link, --token"),
        ("renew ben --token", "no user 'ben'"),
        ("assign ann --study 3f", "no analyst 'ann'"),
        ("remove ../node", "no user"),
    ],
)
def test_a_mistake_is_explained_and_changes_nothing(folder, words, message):
    Users(folder).add("ann", ["auditor"])
    before = Users(folder).all()

    assert message in run(folder, "user", *words.split())
    assert Users(folder).all() == before


def test_a_link_to_a_configured_address_needs_no_daemon(folder):
    with folder.settings.open("a") as file:
        file.write('[web]\nlisten = "127.0.0.1:7480"\nurl = "https://north.example/lepton"\n')

    link = run(folder, "user", "add", "ann", "--role", "approver")["link"]

    assert Users(folder).holder("link", link.removeprefix("https://north.example/lepton/enter?token=")).name == "ann"


@pytest.mark.parametrize(("read_only", "role"), [(True, "viewer"), (False, "admin")])
def test_a_link_of_an_earlier_release_keeps_its_rights(folder, read_only, role):
    folder.web_users.mkdir()
    old = {"name": "ann", "read_only": read_only, "expires_s": 2**33, "key_sha256": hashlib.sha256(b"key").hexdigest()}
    (folder.web_users / "ann.json").write_text(json.dumps(old))

    assert Users(folder).holder("link", "ann~key").roles == (role,)
    assert Users(folder).holder("token", "ann~key") is None


def test_an_assignment_never_writes_back_a_revoked_token(folder):
    users = Users(folder)
    users.add("ann", ["analyst"])
    token = users.issue("ann", "token", 600)

    with ThreadPoolExecutor(4) as threads:
        for at in range(12):
            threads.submit(users.assign, "ann", "job", str(at))
        users.revoke("ann", "token")

    assert (users.holder("token", token), len(users.get("ann").assigned)) == (None, 12)


async def test_lepton_web_renews_a_link_without_raising_its_roles():
    async with served() as (member, login, _):
        first = await asyncio.to_thread(run, member.folder, "user", "add", "ann", "--role", "analyst")
        second = await asyncio.to_thread(run, member.folder, "web", "--user", "ann")
        links = [issued["link"].removeprefix(login.address) for issued in (first, second)]

        assert [(await Browser(login).open(link))[0] for link in links] == [401, 200]
        assert Users(member.folder).get("ann").roles == ("analyst",)
