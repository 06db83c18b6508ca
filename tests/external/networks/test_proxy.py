"""Two members whose only route leads to tinyproxy join by invite and contribute to a secure job."""

import base64
import json
import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from itertools import count

import psutil
import pytest

from node.edge.storage import write_atomically
from node.ledger.contracts.training import JobState
from tests.cluster.conftest import Site

PUBLIC = "192.0.2.1"
OPEN, PROXIED = ("north", "south"), ("east", "west")
PASSWORD = "s3cret-Passw0rd"
SECRETS = (PASSWORD, base64.b64encode(f"lepton:{PASSWORD}".encode()).decode())


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


class Hospitals(Site):
    """Runs each proxied member in a network namespace of its own."""

    def __init__(self, root, orgs):
        super().__init__(root, orgs)
        self.enter = {}

    def _command(self, org):
        return [*self.enter.get(org, ()), *super()._command(org)]

    def lepton(self, org, *words):
        command = [*self.enter[org], sys.executable, "-m", "node.cli", "--dir", self.folder(org), *words]
        environment = {**os.environ, "https_proxy": f"http://lepton:{PASSWORD}@unused.test:1", "no_proxy": "*"}
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environment, check=False)
        assert not [secret for secret in SECRETS if secret in done.stdout + done.stderr]
        return done


@pytest.fixture
def site(tmp_path_factory, etc, tools):
    site = Hospitals(tmp_path_factory.mktemp("net"), OPEN + PROXIED)
    etc("hosts", f"127.0.0.1 localhost\n{PUBLIC} north.test south.test\n")
    etc("resolv.conf", "nameserver 127.0.0.1\n")
    subprocess.run(["ip", "address", "replace", PUBLIC, "dev", "lo"], check=True)
    with ExitStack() as stack:
        for number, org in enumerate(PROXIED):
            holder = stack.enter_context(
                running(["unshare", "--net", "sh", "-c", "echo; exec sleep 3600"], stdout=subprocess.PIPE)
            )
            holder.stdout.readline()
            site.enter[org] = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
            outside = f"link add {org} type veth peer name eth0 netns {holder.pid}\n"
            outside += f"address add 10.0.{number}.1/30 dev {org}\nlink set {org} up\n"
            inside = f"link set lo up\naddress add 10.0.{number}.2/30 dev eth0\nlink set eth0 up\n"
            subprocess.run(["ip", "-batch", "-"], input=outside, text=True, check=True)
            subprocess.run([*site.enter[org], "ip", "-batch", "-"], input=inside, text=True, check=True)
        config = site.root / "tinyproxy.conf"
        config.write_text(f"Port 3128\nTimeout 60\nLogLevel Connect\nBasicAuth lepton {PASSWORD}\n")
        log = stack.enter_context((site.root / "tinyproxy.log").open("wb"))
        proxy = psutil.Process(stack.enter_context(running(["tinyproxy", "-d", "-c", config], stdout=log)).pid)
        tools.wait_for(proxy.net_connections, "tinyproxy to listen")
        stack.callback(site.stop)
        yield site
    tools.assert_clean(site.logs())


async def admit(site, tools, org, members):
    site.launch(org)
    for member in members:
        tools.lepton("--dir", site.folder(member), "network", "admit", site.folder(org) / "card.json")
    members.append(org)
    await site.until(
        lambda statuses: all(org in status["agreement"]["members"] for status in statuses.values()),
        f"{org} to be a member",
        90,
        members,
    )


@pytest.mark.timeout(600)
async def test_two_members_behind_a_proxy_join_and_contribute_to_a_secure_job(site, tools, secure_job):
    passphrase, credentials = site.root / "passphrase", site.root / "credentials"
    write_atomically(passphrase, b"several words\n", mode=0o600)
    # A member that invites also takes the next port.
    for org, port in zip(site.orgs, count(7400, 2)):
        listen = f"{PUBLIC if org in OPEN else '127.0.0.1'}:{port}"
        options = ["--listen", listen, "--address", f"{org}.test:{port}", "--passphrase-file", passphrase]
        tools.lepton("--dir", site.folder(org), "init", "--org", org, *options)
    north = ["--dir", site.folder("north")]
    tools.lepton(*north, "network", "found", "--name", "hospitals")
    site.launch("north")
    await site.linked("north")
    invite = tools.lepton_json(*north, "network", "invite")["line"]
    members = ["north"]
    tools.lepton("--dir", site.folder("south"), "network", "join", invite)
    await admit(site, tools, "south", members)

    join = ["network", "join", invite, "--proxy-credentials-file", credentials, "--proxy"]
    assert "Network is unreachable" in site.lepton("east", *join[:3]).stderr
    write_atomically(credentials, b"lepton:wrong\n", mode=0o600)
    assert "rejected the credentials" in site.lepton("east", *join, "http://10.0.0.1:3128").stderr
    write_atomically(credentials, f"lepton:{PASSWORD}\n".encode(), mode=0o600)
    for number, org in enumerate(PROXIED):
        joined = site.lepton(org, *join, f"http://10.0.{number}.1:3128")
        assert joined.returncode == 0, joined.stderr
        await admit(site, tools, org, members)

    job = secure_job(site)
    await job.start({"kind": "mlp", "hidden": [256, 256]}, rounds=2, deadline_ms=30_000)
    done = await job.until(lambda state: state.state is JobState.DONE, "the job to finish")

    assert done.aggregation.secure
    assert [job.contributors(number) for number in (1, 2)] == [site.orgs] * 2
    peers = {peer["org"]: peer["dialled"] for peer in (await site.ask("east"))["peers"] if peer["connected"]}
    assert peers == {"north": True, "south": True}
    doctor = json.loads(site.lepton("east", "doctor", "--json").stdout)
    findings = "\n".join(f"{one['severity']}: {one['says']}" for one in doctor["findings"])
    print(findings)
    assert doctor["healthy"]
    assert "warning: cannot reach west: the proxy 10.0.0.1:3128 could not connect to west.test" in findings
    assert "note: this member is behind a proxy" in findings
    assert "https_proxy" in findings
    arguments = [process.cmdline() for process in site.daemons()]
    visible = f"{site.logs()} {await site.statuses()} {arguments} {(site.folder('east') / 'node.toml').read_text()}"
    assert not [secret for secret in SECRETS if secret in visible]
