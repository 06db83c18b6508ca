"""Why a notification failed, in words that never quote its URL."""

import logging

import pytest

from node.app.folder.notification_settings import Notifications
from node.web.notifications.destinations import read_destinations
from tests.tools.remote_user import web_server

pytestmark = pytest.mark.filterwarnings("ignore:.imghdr. is deprecated:DeprecationWarning")


@pytest.mark.parametrize(
    ("scheme", "reply", "cause"),
    [
        ("json", (403, {}, b"hunter2"), "(HTTP status 403)"),
        ("json", None, "(the connection or the login failed)"),
        ("http", None, "write jsons:// in place of https://"),
    ],
)
def test_a_failure_names_its_cause(tmp_path, monkeypatch, caplog, scheme, reply, cause):
    monkeypatch.setenv("no_proxy", "*")
    with web_server(lambda *_: reply) as (url, _), caplog.at_level(logging.DEBUG):
        settings = Notifications(urls=(f"{url.replace('http', scheme)}/hunter2",))
        (destination,) = read_destinations(tmp_path, settings)
        error = destination.send("Title", "Text")

    assert cause in error
    assert "hunter2" not in error
    assert not [text for name, _, text in caplog.record_tuples if name == "apprise" and "127.0.0.1" in text]
