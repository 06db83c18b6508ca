"""Single sign-on at a real provider, through the manual's nginx configuration."""

import re
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.app.folder.users import Users
from node.testing.cluster import Cluster
from tests.external.browser.conftest import AXE, Visitor
from tests.members.test_web import dashboard, eventually
from tests.members.test_web_access import proposed
from tests.members.test_web_sso import events
from tests.members.test_web_sub_path import free_address

SECRET = "a secret: with+signs/that%need&encoding"
ROLES = {"approver": ["board"], "admin": ["it"]}


def is_listening(address):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.partition(":")[2]))) == 0


@contextmanager
def running(*command):
    assert shutil.which(command[0]), f"{command[0]} is not on the PATH; on Debian: apt install nginx nodejs"
    with subprocess.Popen(command) as process:
        try:
            yield
        finally:
            process.terminate()


def nginx_configuration(folder, public, listen, *, strips):
    server = re.search("```nginx\n(.*?)```", Path("docs/dashboard.md").read_text(), re.DOTALL)[1]
    for old, new in (
        ("listen 443", f"listen {public}"),
        ("/etc/ssl/lepton.crt", f"{folder}/tls.crt"),
        ("/etc/ssl/private/lepton.key", f"{folder}/tls.key"),
        ("127.0.0.1:7480", listen),
    ):
        assert old in server
        server = server.replace(old, new)
    if strips:
        server = server.replace("proxy_pass", "rewrite ^/lepton(/.*) $1 break; proxy_pass")
    paths = "".join(f"{kind}_temp_path {folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = f"daemon off; master_process off; pid {folder}/nginx.pid; events {{}}"
    (file := folder / "nginx.conf").write_text(f"{main} http {{ access_log {folder}/access.log; {paths} {server} }}")
    return file


@pytest.fixture
def tls(tmp_path):
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    options = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1,DNS:localhost"
    subprocess.run(["openssl", *options.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return certificate, key


@pytest.fixture(params=[False, True], ids=["prefix kept", "prefix stripped"])
async def site(tmp_path, tls, request):
    """A member behind nginx. The provider is on another site: 127.0.0.1 rather than localhost."""
    public, listen, provider = free_address(), free_address(), free_address()
    url, (certificate, key) = f"https://localhost:{public.partition(':')[2]}/lepton", tls
    (secret := tmp_path / "secret").touch(0o600)
    secret.write_text(SECRET)
    oidc = {"issuer": f"https://{provider}", "client_id": "lepton", "client_secret_file": str(secret)}
    oidc |= {"roles": ROLES, "scopes": ["profile", "groups"], "ca_file": str(certificate)}
    with (
        running("nginx", "-e", "stderr", "-c", nginx_configuration(tmp_path, public, listen, strips=request.param)),
        running(
            "node", "tests/external/browser/provider.mjs", provider.partition(":")[2], certificate, key, url, SECRET
        ),
    ):
        await eventually(lambda: is_listening(public) and is_listening(provider))
        async with (
            Cluster(members=2, network="memory") as cluster,
            dashboard(cluster, oidc, listen=listen, url=url) as (member, login, _),
        ):
            yield member, login


@pytest.fixture
async def visitor(browser, site, request):
    context = await browser.new_context(ignore_https_errors=True, locale="en-GB")
    await context.add_init_script(path=AXE)
    context.set_default_timeout(60_000)
    yield Visitor(await context.new_page(), "sso", site[1].url, request.config.getoption("shots"))
    await context.close()


async def follow_from_mail(page, login, link):
    """Click a link on a page of another site."""
    mail, body = f"{login.address}/inbox", f'<a href="{link}">Open</a>'
    await page.route(mail, lambda route: route.fulfill(content_type="text/html", body=body))
    await page.goto(mail)
    await page.get_by_role("link", name="Open").click()


async def sign_in_at_provider(page, login):
    await page.locator("[name=login]").fill(login)
    await page.locator("[name=password]").fill("any")
    await page.get_by_role("button", name="Sign-in").click()
    await page.get_by_role("button", name="Continue").click()


@pytest.mark.timeout(600)
async def test_a_person_follows_a_mail_signs_in_works_and_signs_out(site, visitor, tmp_path):
    (member, login), page = site, visitor.page
    link = f"{login.url}/jobs/{await proposed(member)}?metric=loss"

    await follow_from_mail(page, login, link)
    await sign_in_at_provider(page, "alice+it")
    await page.wait_for_url(link)
    assert await page.locator(".user").text_content() == "sso:alice+it admin"
    await visitor.look("signed-in")

    visitor.faults.clear()
    await page.get_by_role("link", name="Training", exact=True).click()
    second = await proposed(member)
    # This link arrives as a live update.
    await page.locator(f"a[href='/lepton/jobs/{second}']").wait_for()
    await page.get_by_role("link", name="Studies", exact=True).click()
    form = page.locator("form[action='/lepton/do/studies.propose']")
    await page.locator("details", has=form).locator("summary").first.click()
    (study := tmp_path / "study.toml").write_text("uploaded = 1")
    await form.locator("[type=file]").set_input_files(study)
    assert visitor.faults == []
    await form.get_by_role("button", name="Propose").click()
    await page.get_by_text("study.toml").wait_for()

    await page.get_by_role("button", name="Sign out").click()
    await page.get_by_role("button", name="Yes, sign me out").click()
    await page.get_by_role("heading", name="You are signed out").wait_for()
    await visitor.look("signed-out")
    await page.get_by_role("link", name="Sign in").click()
    await sign_in_at_provider(page, "bob+canteen")
    await page.get_by_role("heading", name="You have no role here").wait_for()
    await visitor.look("refused")
    await page.get_by_role("link", name="Sign in again").click()
    await page.locator("[name=login]").wait_for()

    recorded = events(member, "signed-in", "signed-out", "sign-in-failed")[1:]
    assert [entry["event"] for entry in recorded] == ["signed-in", "signed-out", "sign-in-failed"]
    assert re.findall('"(?:GET|POST) (?!/lepton/).*', (tmp_path / "access.log").read_text()) == []


@pytest.mark.timeout(600)
async def test_a_mail_opens_its_page_in_the_session_of_a_named_link(site, visitor, tmp_path):
    (member, login), page = site, visitor.page
    link, users = f"{login.url}/jobs/{await proposed(member)}", Users(member.folder)
    users.add("carol", ["approver"])
    await follow_from_mail(page, login, login.link(users.issue("carol", "link", 600)))
    await page.wait_for_url(f"{login.url}/")

    await follow_from_mail(page, login, link)

    assert await page.locator(".user").text_content() == "carol approver"
    assert page.url == link
    cookies = [(one["path"], one["sameSite"], one["secure"]) for one in await page.context.cookies()]
    assert cookies == [("/lepton", "Strict", True)]
    await page.get_by_role("button", name="Sign out").click()
    await page.get_by_role("heading", name="You are signed out").wait_for()
    assert await page.context.cookies() == []
    assert "token=" not in (tmp_path / "access.log").read_text()
