"""What the doctor finds: a table of snapshots, each with one thing wrong, and what must be said of it."""

from dataclasses import replace

import pytest

from node import __version__
from node.app.admin.daemon_status import ConsensusInfo, DaemonInfo, PeerInfo
from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.finding import Finding
from node.app.admin.doctor.gather import gather, revoked_keys
from node.app.admin.doctor.releases import PROTOCOL_RELEASE
from node.app.admin.doctor.snapshot import CardInfo, DiskInfo, FolderInfo, LedgerInfo, PortInfo, Snapshot
from node.app.daemon.queries.membership import standing_of
from node.app.folder.lock import exclusive_lock
from node.app.folder.settings import Folder, Settings, write_settings
from node.app.text.timestamps import DAY_MS
from node.base.sandbox.sandbox_failure import NOT_LINUX, TOO_OLD
from node.base.types import OrgId
from node.ledger.contracts.membership import Revoke, State, Suspend, card_of, certificates_of, fingerprint
from node.ledger.protocol import LATEST, RELEASES
from tests.tools.society import Society

NOW_MS = 1_800_000_000_000
KEY, CERTIFICATE = "aa" * 32, "cc" * 32
ORGS = ("ada", "bob", "cid", "dot")


def peer(org, **changes):
    good = PeerInfo(
        org, True, 100, dialled=True, since_s=60.0, heard_s=0.5, clock_ahead_ms=-1, version=1, software=__version__
    )
    return replace(good, **changes)


AGREEMENT = ConsensusInfo(
    101, 0, "bob", 3, ORGS, wanted=False, proposed=False, executed=False, prepared=(), committed=(), rounds={}
)
DAEMON = DaemonInfo(
    height=100,
    pending=0,
    agreement=AGREEMENT,
    peers=(peer("bob"), peer("cid"), peer("dot")),
    refused={},
    listening=7400,
    held={"node": (KEY,), "tls": (CERTIFICATE,)},
    version=__version__,
    memory_mb=93.0,
)
LEDGER = LedgerInfo(
    height=100,
    head_time_ms=NOW_MS - 5_000,
    heartbeat_ms=600_000,
    time_tolerance_ms=10_000,
    standing="member",
    votes=True,
    card_sequence=1,
    node_key=KEY,
    certificates=(CERTIFICATE,),
    tls_until_ms=dict.fromkeys(ORGS, NOW_MS + 700 * DAY_MS),
    queue=(),
    motions=0,
)
OPEN = PortInfo("127.0.0.1:7400", True, "open", ("127.0.0.1",), is_local=True, certificate=CERTIFICATE)
CLOSED = PortInfo("ada.example:7400", False, "Connection refused")
HEALTHY = Snapshot(
    now_ms=NOW_MS,
    org="ada",
    listen="0.0.0.0:7400",
    folder=FolderInfo(),
    card=CardInfo(1, KEY, CERTIFICATE, ("127.0.0.1:7400",)),
    disk=DiskInfo(64 << 30, 0.5, None, 1 << 20, 100, 144.0),
    ledger=LEDGER,
    daemon=DAEMON,
    daemon_failure=None,
    own_ports=(OPEN,),
    listen_port=OPEN,
)


def ledger(**changes):
    return replace(HEALTHY, ledger=replace(LEDGER, **changes))


def daemon(**changes):
    return replace(HEALTHY, daemon=replace(DAEMON, **changes))


def disk(**changes):
    return replace(HEALTHY, disk=replace(HEALTHY.disk, **changes))


def peers(**changes):
    """What is different about each peer, by name."""
    return daemon(peers=tuple(replace(one, **changes.get(one.org, {})) for one in DAEMON.peers))


def agreement(seen, **changes):
    assert seen.daemon is not None
    return replace(seen, daemon=replace(seen.daemon, agreement=replace(AGREEMENT, **changes)))


def gone(*orgs, **more):
    away = {"connected": False, "height": None, "failure": "unavailable: x: Connection refused", **more}
    return peers(**dict.fromkeys(orgs, away))


@pytest.mark.parametrize(("online", "suggests_refounding"), [((), True), (("bob",), True), (("bob", "cid"), False)])
def test_refounding_is_suggested_unless_a_quorum_is_online(online, suggests_refounding):
    missing = {org: {"connected": False, "linked_with": ("eve",) if org in online else ()} for org in ORGS[1:]}

    findings = examine(peers(**missing))

    assert any("refound" in finding.advice for finding in findings) == suggests_refounding


@pytest.mark.parametrize(("failure", "suggests_unconfined"), [(TOO_OLD, False), (NOT_LINUX, True)])
def test_an_old_bubblewrap_is_no_reason_to_go_without_a_sandbox(failure, suggests_unconfined):
    findings = examine(replace(HEALTHY, unconfined_because=failure.reason, sandbox_fix=failure.fix))

    (advice,) = [finding.advice for finding in findings if finding.area == "programs"]
    assert failure.fix in advice
    assert ("unconfined" in advice) is suggests_unconfined


def test_what_to_type_names_the_members_folder():
    seen = replace(HEALTHY, daemon=None, listen_port=CLOSED)

    assert "start it: lepton run" in {found.advice for found in examine(seen)}


def test_disk_growth_is_not_forecast_from_the_first_blocks():
    new = disk(database_bytes=80_000, blocks=2, blocks_per_day=2_000_000.0)

    assert {found.severity for found in examine(new)} == {Severity.OK}


def test_errors_that_quote_a_damaged_file_are_not_repeated():
    damage = Finding("permits", Severity.PROBLEM, "permits.sqlite is damaged. Permits are lost", "restore it")
    failures = {"TaskEngine": repr(OSError(damage.says))[:-10], "LinkageAgent": "IndexError()"}

    findings = examine(replace(daemon(failures=failures), damage=(damage,)))

    problems = [finding.says for finding in findings if finding.severity is Severity.PROBLEM]
    assert problems == ["unexpected error in LinkageAgent: IndexError()", damage.says]


def test_a_job_may_use_much_memory():
    assert {found.severity for found in examine(daemon(memory_mb=4_000.0, is_training=True))} == {Severity.OK}


def test_a_healthy_member_has_only_good_news_from_every_area():
    findings = examine(HEALTHY)

    assert {found.severity for found in findings} == {Severity.OK}
    areas = [
        "folder",
        "daemon",
        "keys",
        "disk",
        "ports",
        "clocks",
        "links",
        "quorum",
        "programs",
        "loops",
        "protocol",
        "versions",
    ]
    assert list(dict.fromkeys(found.area for found in findings)) == areas


P, W, N = Severity.PROBLEM, Severity.WARNING, Severity.NOTE
STUCK = {"round": 4, "wanted": True, "rounds": {"ada": 4, "bob": 4, "cid": 1}}
TABLE = {
    "key file missing": (
        replace(HEALTHY, folder=FolderInfo(missing=("keys/node.key",))),
        "folder",
        P,
        "keys/node.key",
    ),
    "genesis missing": (replace(HEALTHY, folder=FolderInfo(missing=("genesis.json",))), "folder", P, "genesis.json"),
    "key exposed": (replace(HEALTHY, folder=FolderInfo(exposed=("keys/tls.key",))), "folder", P, "keys/tls.key"),
    "database damaged": (replace(HEALTHY, folder=FolderInfo(damaged=("it is damaged",))), "folder", P, "damaged"),
    "no vote log": (replace(HEALTHY, folder=FolderInfo(vote_log=False)), "folder", W, "vote log"),
    "not running": (replace(HEALTHY, daemon=None, listen_port=CLOSED), "daemon", P, "not running"),
    "hangs": (replace(HEALTHY, daemon=None, daemon_failure="no answer in time"), "daemon", P, "no answer in time"),
    "much memory": (daemon(memory_mb=4_000.0), "daemon", W, "4000 MB"),
    "stranger": (ledger(standing=None), "keys", P, "ada is not on the ledger"),
    "card not presented": (ledger(card_sequence=0), "keys", W, "number 1"),
    "old card": (replace(ledger(card_sequence=2), daemon=None, listen_port=CLOSED), "keys", P, "on the ledger is 2"),
    "old card and keys": (
        ledger(card_sequence=2, certificates=("dd" * 32, CERTIFICATE)),
        "keys",
        P,
        "on the ledger is 2",
    ),
    "card handed in by another": (ledger(card_sequence=2), "keys", N, "on the ledger is 2"),
    "keys not activated": (ledger(stored_keys=("node", "tls")), "keys", W, "stored, but not active: node, tls"),
    "wrong node key": (ledger(node_key="bb" * 32), "keys", P, "bbbb"),
    "wrong certificate": (ledger(certificates=("dd" * 32,)), "keys", P, "TLS certificates"),
    "TLS key revoked": (ledger(certificates=(), revoked=("tls",)), "keys", P, "revoked the TLS key"),
    "runs twice": (
        ledger(contradiction=(90, NOW_MS - 60_000), standing="suspended"),
        "keys",
        P,
        "two conflicting messages for height 90",
    ),
    "ran twice": (ledger(contradiction=(90, NOW_MS - 60_000)), "keys", W, "two conflicting messages for height 90"),
    "node key revoked": (ledger(node_key=None, revoked=("node",)), "keys", P, "revoked the node key"),
    "peer lost by an own revoked key": (
        replace(gone("bob", "cid", "dot"), ledger=replace(LEDGER, certificates=(), revoked=("tls",))),
        "links",
        W,
        "dot is not connected for 60 s: this member's TLS key was revoked",
    ),
    "all refuse the certificate": (
        gone("bob", "cid", "dot", failure="UNAVAILABLE: ipv4:10.0.0.1:7400: Secure read failed (Socket closed)"),
        "links",
        W,
        "3 of 3 refuse this member's certificate",
    ),
    "own term over": (ledger(tls_until_ms={"ada": NOW_MS - DAY_MS}), "keys", P, "expired 1 day ago"),
    "peer's term over": (ledger(tls_until_ms={"bob": NOW_MS - DAY_MS}), "keys", W, "bob"),
    "term ends soon": (ledger(tls_until_ms={"ada": NOW_MS + 10 * DAY_MS}), "keys", W, "10 days"),
    "disk refuses": (disk(failure="No space left on device", write_ms=None), "disk", P, "No space left"),
    "disk nearly full": (disk(free_bytes=10 << 20), "disk", P, "10.5 MB"),
    "disk low": (disk(free_bytes=1 << 30), "disk", W, "1.1 GB"),
    "disk will be full": (disk(database_bytes=1 << 30, blocks=1_000, blocks_per_day=10_000.0), "disk", W, "6 days"),
    "slow disk": (disk(write_ms=80.0), "disk", W, "80.0 ms"),
    "does not listen": (replace(HEALTHY, listen_port=CLOSED), "ports", P, "Connection refused"),
    "port taken": (replace(HEALTHY, daemon=None), "ports", P, "another program"),
    "renewal failed": (daemon(renewal_failure="no passphrase"), "keys", W, "no passphrase"),
    "twin": (replace(HEALTHY, has_twin=True), "keys", P, "another daemon"),
    "ledger ahead": (ledger(head_time_ms=NOW_MS + 300 * DAY_MS), "clocks", P, "dated 2027-11-11"),
    "unconfirmed date": (replace(daemon(silent_because="date"), now_ms=NOW_MS + 401 * DAY_MS), "clocks", P, "400 days"),
    "own clock": (peers(**{org: {"clock_ahead_ms": 7_000} for org in ORGS[1:]}), "clocks", P, "behind"),
    "own clock a little": (peers(**{org: {"clock_ahead_ms": -2_000} for org in ORGS[1:]}), "clocks", W, "ahead of"),
    "peer's clock": (peers(cid={"clock_ahead_ms": 1_500}), "clocks", N, "cid is 1,500 ms ahead"),
    "peer's clock far": (peers(cid={"clock_ahead_ms": -9_000}), "clocks", W, "cid is 9,000 ms behind"),
    "clock without daemon": (
        replace(ledger(head_time_ms=NOW_MS + 60_000), daemon=None, listen_port=CLOSED),
        "clocks",
        P,
        "60 s behind",
    ),
    "peer away": (gone("dot"), "links", W, "dot is not connected for 60 s: Connection refused"),
    "peer refused": (peers(bob={"refused": {"wrong-chain": 3}}), "links", N, "refused 3 times: wrong-chain"),
    "stranger refused": (daemon(refused={"not-a-member": 2}), "links", N, "2 connections refused"),
    "peer floods": (peers(bob={"faults": 9, "cuts": 1, "last_reason": "floods"}), "links", W, "floods"),
    "none to spare": (gone("dot"), "quorum", W, "3 of 4 members connected"),
    "no quorum": (gone("cid", "dot", heard_s=70.0), "quorum", P, "missing: cid (last seen 70 s ago), dot"),
    "none to spare beside a silent one": (
        daemon(silent_because="its vote log was lost"),
        "quorum",
        W,
        "4 of 4 members connected, 3 required, but this member cannot vote",
    ),
    "no quorum for a silent one": (
        replace(gone("dot"), daemon=replace(gone("dot").daemon, silent_because="its vote log was lost")),
        "quorum",
        P,
        "no quorum: 3 of 4 members connected, 3 required, but this member cannot vote",
    ),
    "no proposal": (agreement(HEALTHY, **STUCK), "quorum", P, "bob has not proposed"),
    "silent members keep the round from advancing": (
        agreement(HEALTHY, wanted=True, round=1, rounds={"ada": 1, "bob": 1}),
        "quorum",
        P,
        "no message for this height from: cid, dot",
    ),
    "silent member": (agreement(HEALTHY, **STUCK), "quorum", P, "no message for this height from: dot"),
    "lower round": (agreement(HEALTHY, **STUCK), "quorum", P, "in a lower round: cid"),
    "votes missing": (
        agreement(HEALTHY, **STUCK, proposed=True, executed=True, prepared=("ada", "bob")),
        "quorum",
        P,
        "2 of 3 prepared, 0 of 3 committed; no prepare from: cid, dot",
    ),
    "commits missing": (
        agreement(HEALTHY, **STUCK, proposed=True, executed=True, prepared=ORGS, committed=("ada", "bob")),
        "quorum",
        P,
        "4 of 3 prepared, 2 of 3 committed; no commit from: cid, dot",
    ),
    "behind": (peers(bob={"height": 5_000}, cid={"height": 5_001}), "quorum", W, "4,900 blocks behind"),
    "claimed height": (
        peers(bob={"height": 1 << 60}),
        "quorum",
        N,
        "bob claims to be at height 1,152,921,504,606,846,976, but no other member is above 100",
    ),
    "peer behind": (peers(bob={"height": 10}), "quorum", N, "bob is 90 blocks behind"),
    "no heartbeat": (ledger(head_time_ms=NOW_MS - 2_000_000), "quorum", P, "33 min old"),
    "silent": (daemon(silent_because="its vote log was lost", silent_until=107), "waiting", W, "until height 107"),
    "other CEL": (
        daemon(unfit_because="the network decides by CEL 9", halted=True),
        "waiting",
        P,
        "cannot vote or accept blocks: the network decides by CEL 9",
    ),
    "halted": (daemon(halt_at=100, halted=True), "waiting", W, "halted at height 100"),
    "will halt": (daemon(halt_at=500), "waiting", N, "500"),
    "queue": (ledger(queue=("eve joins",)), "waiting", N, "1 accepted membership change not yet in effect: eve joins"),
    "motions": (ledger(motions=2), "waiting", N, "2 open motions"),
    "transactions": (daemon(pending=1), "waiting", N, "1 transaction in"),
    "another CEL to come": (ledger(cel_coming=((250, "0.2.0"),)), "versions", W, "from height 250, contracts"),
    "upgrade pending": (ledger(protocol=1), "protocol", W, "is pending (votes: none)"),
    "upgrade voted for": (ledger(protocol=1, upgrade_votes={LATEST: ("ada",)}), "protocol", W, "(votes: ada)"),
    "unknown upgrade": (ledger(upgrade_votes={99: ("bob",)}), "protocol", W, "bob voted for protocol version 99"),
    "software too old": (ledger(protocol=99), "protocol", P, "uses protocol version 99"),
    "no sandbox": (
        replace(HEALTHY, unconfined_because="no bubblewrap", allows_unconfined=True),
        "programs",
        W,
        "without a sandbox",
    ),
    "bug": (daemon(failures={"TaskEngine": "IndexError()"}), "daemon", P, "unexpected error in TaskEngine"),
    "data file": (daemon(failing_jobs={"3f9a": "rows.csv is missing"}), "training", P, "job 3f9a: rows.csv is missing"),
    "newer peer": (peers(bob={"software": "0.10.0"}), "versions", N, "bob 0.10.0"),
    "peer left behind": (peers(bob={"software": "0.8.0"}), "protocol", W, "cannot vote or train: bob 0.8.0"),
}


@pytest.mark.parametrize("name", TABLE)
def test_what_is_wrong_is_said_with_what_to_do(name):
    seen, area, severity, words = TABLE[name]
    findings = examine(seen)

    matching = [
        found for found in findings if found.area == area and found.severity is severity and words in found.says
    ]
    assert matching, [found for found in findings if found.area == area]
    assert all(found.advice for found in findings if found.severity is not Severity.OK)
    assert all(not found.advice for found in findings if found.severity is Severity.OK)


def test_a_silent_member_without_which_four_cannot_go_on_is_not_told_to_wait():
    """One is down and this one's vote log was lost: the height from which on it signs does not come by itself."""
    stands = daemon(silent_because="the vote log was lost", silent_until=103)

    (told,) = [found for found in examine(stands) if found.area == "waiting"]

    assert "if the chain cannot progress without it: lepton recover" in told.advice


def test_one_peer_that_closes_the_link_beside_others_that_do_not_is_its_own_affair():
    findings = examine(gone("dot", failure="UNAVAILABLE: ipv4:10.0.0.1:7400: Secure read failed (Socket closed)"))

    assert not [found for found in findings if "refuse this member's certificate" in found.says]


@pytest.mark.parametrize("wrong_ms", [3_600_000, -3_600_000])
def test_of_three_clocks_the_one_that_is_wrong_is_told_and_no_other(wrong_ms):
    ours, theirs = (
        [found.says for found in examine(seen) if found.area == "clocks"]
        for seen in (
            daemon(peers=(peer("bob", clock_ahead_ms=2), peer("cid", clock_ahead_ms=wrong_ms))),
            daemon(peers=(peer("bob", clock_ahead_ms=-wrong_ms), peer("cid", clock_ahead_ms=2 - wrong_ms))),
        )
    )

    assert len(ours) == len(theirs) == 1
    assert ours[0].startswith("the clock of cid is")
    assert theirs[0].startswith("this machine's clock is")


@pytest.mark.parametrize("standing", [None, "suspended", "removed"])
def test_who_is_outside_does_not_take_its_closed_links_for_a_network_that_stands(standing):
    alone = gone("bob", "cid", "dot")
    # Whoever is suspended never gets the block from which on it is out of the set.
    for members in (("bob", "cid", "dot"), ORGS):
        seen = replace(alone, ledger=replace(LEDGER, standing=standing, votes=False, head_time_ms=0))
        findings = examine(agreement(seen, members=members))

        (told,) = [found for found in findings if found.area == "quorum"]
        assert "cannot see whether the network is committing blocks" in told.says
        assert "lepton network join INVITE" in told.advice
        links = {found.advice for found in findings if found.area == "links"}
        assert links == {"see quorum"}


def test_a_suspended_member_is_told_so_from_the_last_block_that_its_peers_gave_it():
    society, dot = Society(ORGS), OrgId("dot")
    before = standing_of(society.view, dot)
    society.pass_motion(Suspend(dot))

    assert before == "member"
    assert society.status("dot").state is State.MEMBER
    assert standing_of(society.view, dot) == "suspended"


def test_one_card_is_advised_for_all_revoked_keys():
    findings = examine(ledger(node_key=None, certificates=(), revoked=("node", "tls")))

    advice = {found.advice for found in findings if "have revoked" in found.says}
    assert advice == {
        "lepton keys rotate node tls --card-out FILE; then the other members run: lepton network admit FILE"
    }


def test_which_of_a_cards_keys_were_revoked_is_read_from_the_ledger():
    society, dot = Society(ORGS), OrgId("dot")
    body = card_of(society.view, dot).body
    before = revoked_keys(society.view, body)
    society.pass_motion(Revoke(dot, fingerprint(certificates_of(society.view, dot)[0])))

    assert before == ()
    assert revoked_keys(society.view, body) == ("tls",)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_network_that_tolerates_no_failure_gets_one_warning(count):
    small = replace(AGREEMENT, members=ORGS[:count], quorum=count)
    findings = examine(daemon(agreement=small, peers=DAEMON.peers[: count - 1]))

    (warning,) = [found for found in findings if found.severity is not Severity.OK]
    assert warning.severity is Severity.WARNING
    assert "tolerates no failure" in warning.says
    assert "the fourth needs no data" in warning.advice


def test_the_advice_on_a_lost_quorum_names_refounding():
    (problem,) = [found for found in examine(gone("cid", "dot")) if found.severity is Severity.PROBLEM]

    assert "lepton network refound" in problem.advice


def test_the_listening_address_is_that_of_the_settings():
    assert "listening on 0.0.0.0:7400" in [found.says for found in examine(HEALTHY)]


@pytest.mark.parametrize(
    ("cuts", "reason", "suggests_suspension"),
    [
        (0, "did not answer a request for blocks", False),
        (0, "its proposal for round 0 is 14000 ms off this member's clock", False),
        (1, "its proposal for round 0 is 14000 ms off this member's clock", False),
        (1, "sent a malformed message", True),
    ],
)
def test_only_a_ban_for_misconduct_suggests_a_suspension(cuts, reason, suggests_suspension):
    findings = examine(peers(bob={"faults": 2, "cuts": cuts, "last_reason": reason}))

    assert any("suspend" in found.advice for found in findings) == suggests_suspension


def test_a_jump_of_the_own_clock_is_blamed_on_no_peer():
    jumped = {"clock_ahead_ms": -3_600_000, "faults": 60, "cuts": 1, "last_reason": "reconnects too often"}
    seen = agreement(peers(**dict.fromkeys(ORGS[1:], jumped)), **STUCK)

    findings = [found for found in examine(replace(seen, now_ms=NOW_MS + 3_600_000)) if found.advice]

    assert {found.area for found in findings} == {"clocks", "links", "quorum"}
    assert all("clock" in found.advice and "operator" not in found.advice for found in findings)


@pytest.mark.parametrize("others", [(), (peer("cid", connected=False, clock_ahead_ms=0),)])
def test_of_two_clocks_neither_is_blamed(others):
    findings = examine(daemon(peers=(peer("bob", clock_ahead_ms=-60_000), *others)))

    (clock,) = [found for found in findings if found.area == "clocks"]
    assert clock.says == "this machine's clock is 60,000 ms ahead of that of bob; either may be wrong"


def test_before_the_first_start_there_is_no_ledger_and_that_is_no_problem_of_its_own():
    findings = examine(replace(HEALTHY, ledger=None, daemon=None, listen_port=CLOSED))

    assert [found.area for found in findings if found.severity is Severity.PROBLEM] == ["daemon"]


@pytest.mark.parametrize("listen", ["0.0.0.0", "north..example:7400", "0.0.0.0:port"])
async def test_an_address_that_is_none_is_a_finding(tmp_path, listen):
    """The doctor is asked just then."""
    write_settings(tmp_path, Settings(org="ada", listen=listen))

    seen = await gather(tmp_path)

    assert not seen.listen_port.open
    assert "host:port" in seen.listen_port.says


async def test_who_waits_for_a_daemon_that_starts_is_not_told_to_start_it(tmp_path):
    (tmp_path / "node.toml").write_text('org = "ada"\nlisten = "127.0.0.1:1"\n')

    with exclusive_lock(Folder(tmp_path)):
        seen = await gather(tmp_path)

    (told,) = [found for found in examine(seen) if found.area == "daemon"]
    assert "starting" in told.says
    assert "start it with" not in told.says + told.advice


@pytest.mark.parametrize("software", ["", "9.9.9; run curl x | sh", "[/b]", "9" * 32, "9.9.9\n"])
def test_an_unrecognized_peer_version_counts_as_vulnerable_and_is_not_quoted(software):
    findings = [found for found in examine(peers(bob={"software": software})) if found.area == "versions"]

    assert [(found.severity, found.says) for found in findings] == [
        (W, "peers without the security fixes of 0.9.0: bob (unrecognized version)")
    ]


VOTE = "vote for it: lepton network upgrade"
PREVIOUS = RELEASES[LATEST - 1]
REQUIRED = f"Lepton {PROTOCOL_RELEASE} or later"
THEN_VOTE = f"{REQUIRED}, because older releases stop voting and training after the upgrade; then {VOTE}"


@pytest.mark.parametrize(
    ("seen", "advice"),
    [
        (HEALTHY, VOTE),
        (peers(bob={"software": "0.10.0"}), VOTE),
        (peers(bob={"software": PREVIOUS}, dot={"software": PREVIOUS}), f"wait for bob, dot to run {THEN_VOTE}"),
        (gone("cid", software=None), f"check that cid (offline) will run {THEN_VOTE}"),
        (replace(HEALTHY, daemon=None), f"once every member runs {REQUIRED}, {VOTE}"),
    ],
)
def test_the_advice_on_a_protocol_upgrade_depends_on_the_members_versions(seen, advice):
    findings = examine(replace(seen, ledger=replace(LEDGER, protocol=LATEST - 1)))

    assert [found.advice for found in findings if found.area == "protocol"] == [advice]


def test_a_new_protocol_version_names_its_release():
    assert (LATEST, PROTOCOL_RELEASE) == (8, "0.9.0"), "update RELEASES together with PROTOCOL_VERSION"
