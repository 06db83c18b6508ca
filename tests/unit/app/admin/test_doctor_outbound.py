"""What `lepton doctor` reports about the proxy and DNS."""

import os
from dataclasses import replace

import pytest

from node.app.admin.doctor import Severity, examine, gather
from node.app.admin.doctor.outbound import probe_outbound
from node.app.admin.doctor.snapshot import LookupInfo, OutboundInfo
from node.app.folder.settings import Folder, read_settings
from node.app.practice.processes import ProcessCluster
from node.edge.storage import write_atomically
from tests.tools.middleboxes import ConnectProxy
from tests.unit.app.admin.test_doctor import HEALTHY, LEDGER, daemon, peers


@pytest.fixture(scope="module")
def founded(tmp_path_factory):
    cluster = ProcessCluster(tmp_path_factory.mktemp("net"), ["ada", "bob", "cid"])
    cluster.found("test", addresses={"bob": ("bob.test:443",), "cid": ("cid.test:7400",)})
    return cluster.folder("ada"), Folder(cluster.folder("ada")).settings.read_text()


def findings(snapshot, area):
    return [(finding.severity, finding.says) for finding in examine(snapshot) if finding.area == area]


@pytest.mark.parametrize(
    ("password", "logins", "severity", "message"),
    [
        ("hunter2", 2, Severity.WARNING, "cannot reach cid: the proxy {} does not allow CONNECT to cid.test:7400"),
        ("hunter3", 1, Severity.PROBLEM, "the proxy {} rejected the credentials"),
    ],
)
async def test_the_proxy_is_tested_and_no_password_is_shown(founded, monkeypatch, password, logins, severity, message):
    root, settings = founded
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HTTPS_PROXY", "http://me:hunter4@unused.test:1")
    write_atomically(root / "login", f"me:{password}".encode(), mode=0o600)
    async with ConnectProxy({}) as bob, ConnectProxy({}, b"me:hunter2") as proxy:
        proxy.routes["bob.test:443"] = int(bob.address.rpartition(":")[2])
        table = f'[network]\nproxy = "http://{proxy.address}"\nproxy_credentials_file = "login"\n'
        Folder(root).settings.write_text(settings + table)

        snapshot = await gather(root)

    first, second = findings(snapshot, "proxy")
    assert (first[0], len(proxy.requests)) == (severity, logins)
    assert first[1].startswith(message.format(proxy.address))
    assert second == (Severity.NOTE, "the environment sets HTTPS_PROXY, which connections to other members ignore")
    assert [lookup.host for lookup in snapshot.outbound.lookups] == ["127.0.0.1"], "the proxy resolves the peers"
    assert "hunter" not in f"{snapshot} {examine(snapshot)}"


@pytest.mark.parametrize(("password", "severity"), [("hunter2", Severity.OK), ("hunter3", Severity.PROBLEM)])
async def test_the_proxy_is_tested_even_if_every_peer_is_connected(founded, password, severity):
    root, settings = founded
    write_atomically(root / "login", f"me:{password}".encode(), mode=0o600)
    async with ConnectProxy({}) as bob, ConnectProxy({}, b"me:hunter2") as proxy:
        proxy.routes["bob.test:443"] = int(bob.address.rpartition(":")[2])
        table = f'[network]\nproxy = "http://{proxy.address}"\nproxy_credentials_file = "login"\n'
        Folder(root).settings.write_text(settings + table)

        outbound = await probe_outbound(Folder(root), read_settings(root), {"bob", "cid"})

    [(found, _)] = findings(replace(HEALTHY, outbound=replace(outbound, variables=())), "proxy")
    assert (found, len(proxy.requests)) == (severity, 1)


def test_a_member_behind_a_proxy_is_not_told_to_open_a_port():
    snapshot = replace(daemon(reached_by={"bob": ()}), outbound=OutboundInfo("http://proxy.test:3128"))

    assert max(finding.severity for finding in examine(snapshot)) is Severity.NOTE


def test_slow_dns_is_named():
    lookups = (LookupInfo("bob.test", 0.02), LookupInfo("cid.test", 5.01))

    assert findings(replace(HEALTHY, outbound=OutboundInfo(lookups=lookups)), "dns") == [
        (Severity.WARNING, "DNS is slow: the lookup of cid.test took 5.0 s, which delays reconnecting")
    ]


def test_a_candidate_that_cannot_reach_a_quorum_is_told_why_it_does_not_vote():
    snapshot = replace(peers(bob={"connected": False}), org="eve", ledger=replace(LEDGER, standing="candidate"))

    assert findings(snapshot, "admission") == [
        (Severity.PROBLEM, "this organisation remains a candidate until it is connected to 3 members; it reaches 2")
    ]
