"""What `lepton doctor` and `lepton status` print first, and their tables."""

from contextvars import copy_context
from types import SimpleNamespace

import pytest

from node.app.admin.daemon_status import DaemonInfo, PeerInfo
from node.app.admin.doctor import Finding, Severity
from node.cli.admin.doctor import _print_findings
from node.cli.admin.status import peers_table
from node.cli.basics import console
from node.cli.status_summary import print_status
from node.cli.verbose import set_verbose

FINDINGS = [
    Finding("folder", Severity.OK, "complete"),
    Finding("ports", Severity.NOTE, "outbound"),
    Finding("device", Severity.OK, "cpu"),
    Finding("disk", Severity.WARNING, "filling"),
    Finding("keys", Severity.PROBLEM, "lost"),
]


def printed(capsys, findings, *, verbose=False, **options):
    """The first line, the findings in the order of the table, and the last line."""
    context = copy_context()
    context.run(set_verbose, verbose)
    context.run(_print_findings, SimpleNamespace(org="ada", daemon=None), findings, **options)
    first, *table, last = capsys.readouterr().out.splitlines()
    return first, [line.split("│")[3].strip() for line in table if line.startswith("│")], last


def test_problems_come_first_and_passed_checks_are_counted(capsys):
    assert printed(capsys, FINDINGS) == (
        "ada needs attention: 1 problem, 1 warning, 1 note.",
        ["lost", "filling", "outbound"],
        "2 checks passed. To list them, add --verbose.",
    )
    assert printed(capsys, FINDINGS[:1])[:2] == ("ada is healthy.", [])
    assert printed(capsys, FINDINGS[:4])[0] == "ada works, with 1 warning, 1 note."


def test_passed_checks_are_listed_on_request(capsys):
    assert printed(capsys, FINDINGS, verbose=True)[1] == ["lost", "filling", "outbound", "complete", "cpu"]
    assert printed(capsys, FINDINGS, asked_area="device")[1] == ["lost", "filling", "outbound", "cpu"]


def test_a_peer_cannot_end_status_and_doctor_by_what_it_calls_its_program(capsys):
    peer = PeerInfo("eve", True, 100, software="[/b] [red]1.0")
    daemon = DaemonInfo(100, 0, None, (peer,), {}, 7400, {}, "0.1.0", 93.0)

    console.print(peers_table(daemon))

    assert "[/b] [red]1.0" in capsys.readouterr().out


def test_a_link_that_is_wider_than_its_column_is_printed_in_full(capsys):
    link = "docs/operations.md#" + "a-long-heading-" * console.width + "end"

    _print_findings(SimpleNamespace(org="ada", daemon=None), [Finding("keys", Severity.PROBLEM, "lost", link)])

    assert link in "".join(capsys.readouterr().out.replace("│", " ").split())


def summary(capsys, peers, *, network="n", problems=(), waiting=None):
    """The lines of ada's status, without the table."""
    members = ["ada", *(peer["org"] for peer in peers)]
    status = {
        "org": "ada",
        "network": network,
        "height": 100,
        "silent_because": None,
        "agreement": {"height": 101, "members": members, "quorum": 2 * len(members) // 3 + 1},
        "peers": [{"connected": True, "height": 99, **peer} for peer in peers],
    }
    print_status(status, problems=problems, waiting=waiting, others=[], advice="Ask.")
    return capsys.readouterr().out.partition("┌")[0].splitlines()


@pytest.mark.parametrize(
    ("kinds", "sentence"),
    [
        ([], "Nothing waits for you."),
        (["study"], "One study waits for you."),
        (["motion"] * 2, "Two motions wait for you."),
        (["query"] * 10, "10 queries wait for you."),
        (["job", "motion"], "Two decisions wait for you."),
        (["opt-out"], "One decision waits for you."),
    ],
)
def test_status_counts_what_waits(capsys, kinds, sentence):
    lines = summary(capsys, [{"org": "bob"}], waiting=[(kind, "text") for kind in kinds])

    assert lines == [f"ada in network n: 2 of 2 online. {sentence}"]


def test_status_names_only_the_peers_that_are_missing_or_behind(capsys):
    peers = [{"org": f"site{number}"} for number in range(60)]
    peers += [{"org": "late", "height": 40}, {"org": "down", "connected": False}]
    peers += [{"org": "relayed", "connected": False, "linked_with": ["site1"]}]

    assert summary(capsys, peers, problems=[("error", "text")]) == [
        "ada in network n: 63 of 64 online. One problem needs attention.",
        "Not connected to: down, relayed. Ask.",
        "Still catching up: late.",
    ]


def test_a_networks_name_cannot_add_a_line_to_the_status(capsys):
    assert len(summary(capsys, [], network="n\n4 of 4 online\x1b[2K")) == 1
