"""The doctor's tables."""

from types import SimpleNamespace

from node.app.admin.daemon_status import DaemonInfo, PeerInfo
from node.app.admin.doctor import Finding, Severity
from node.cli.admin.doctor import _print_findings
from node.cli.admin.status import peers_table
from node.cli.basics import console


def test_a_peer_cannot_end_status_and_doctor_by_what_it_calls_its_program(capsys):
    peer = PeerInfo("eve", True, 100, software="[/b] [red]1.0")
    daemon = DaemonInfo(100, 0, None, (peer,), {}, 7400, {}, "0.1.0", 93.0)

    console.print(peers_table(daemon))

    assert "[/b] [red]1.0" in capsys.readouterr().out


def test_a_link_that_is_wider_than_its_column_is_printed_in_full(capsys):
    link = "docs/operations.md#" + "a-long-heading-" * console.width + "end"

    _print_findings(SimpleNamespace(org="ada", daemon=None), [Finding("keys", Severity.PROBLEM, "lost", link)])

    assert link in "".join(capsys.readouterr().out.replace("│", " ").split())
