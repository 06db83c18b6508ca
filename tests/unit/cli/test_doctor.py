"""The doctor's tables."""

from node.app.admin.daemon_status import DaemonInfo, PeerInfo
from node.cli.basics import console
from node.cli.status import peers_table


def test_a_peer_cannot_end_status_and_doctor_by_what_it_calls_its_program(capsys):
    peer = PeerInfo("eve", True, 100, software="[/b] [red]1.0")
    daemon = DaemonInfo(100, 0, None, (peer,), {}, 7400, {}, "0.1.0", 93.0)

    console.print(peers_table(daemon))

    assert "[/b] [red]1.0" in capsys.readouterr().out
