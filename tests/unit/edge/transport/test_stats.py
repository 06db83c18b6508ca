"""What is remembered of a peer for its operator."""

import pytest
from structlog.testing import capture_logs

from node.base.types import OrgId
from node.edge.transport.report import Purpose, Refusal, RefusalKind, RefusalReport
from node.edge.transport.stats import CLOCK_WINDOW_S, PeerClock

OWN, PEER = OrgId("ada"), OrgId("bob")


def test_the_frame_of_least_delay_tells_the_peers_clock():
    clock = PeerClock()
    for delay_ms in (40, 3, 250):
        clock.heard(sent_ms=10_000 + 500 - delay_ms, mono_s=1.0)

    assert clock.ahead_ms(wall_ms=10_000, mono_s=1.0) == 497


def test_a_clock_that_was_set_is_noticed_after_two_windows():
    clock = PeerClock()
    window_ms = round(CLOCK_WINDOW_S * 1_000)
    clock.heard(sent_ms=15_000, mono_s=0.0)
    clock.heard(sent_ms=10_000 + window_ms, mono_s=CLOCK_WINDOW_S)
    before = clock.ahead_ms(wall_ms=10_000 + window_ms, mono_s=CLOCK_WINDOW_S)
    clock.heard(sent_ms=10_001 + 2 * window_ms, mono_s=2 * CLOCK_WINDOW_S)

    assert (before, clock.ahead_ms(wall_ms=10_000 + 2 * window_ms, mono_s=2 * CLOCK_WINDOW_S)) == (5_000, 1)


@pytest.mark.parametrize("wrong_ms", [300_000, -300_000])
def test_a_corrected_clock_shows_within_two_frames_of_an_idle_peer(wrong_ms):
    clock, estimates = PeerClock(), []
    for second, offset_ms in ((0, wrong_ms), (5, 0), (10, 0)):
        wall_ms = 10_000_000 + 1_000 * second
        clock.heard(sent_ms=wall_ms + offset_ms, mono_s=second)
        estimates.append(clock.ahead_ms(wall_ms=wall_ms, mono_s=second))

    assert (estimates[0], estimates[-1]) == (wrong_ms, 0)


def test_a_minute_of_delayed_frames_does_not_make_a_peer_seem_behind():
    clock = PeerClock()
    clock.heard(sent_ms=10_000_000, mono_s=0)
    for second in range(5, 65, 5):
        clock.heard(sent_ms=10_000_000 + 1_000 * second - 3_000, mono_s=second)

    assert clock.ahead_ms(wall_ms=10_060_000, mono_s=60) == 0


@pytest.mark.parametrize("jump_ms", [3_600_000, -3_600_000])
def test_a_jump_of_the_own_clock_shows_at_once_whether_or_not_a_frame_has_arrived_since(jump_ms):
    quiet, heard = PeerClock(), PeerClock()
    for clock in (quiet, heard):
        clock.heard(sent_ms=10_000_000, mono_s=1.0)
    heard.heard(sent_ms=10_001_000, mono_s=2.0)

    assert {clock.ahead_ms(wall_ms=10_001_000 + jump_ms, mono_s=2.0) for clock in (quiet, heard)} == {-jump_ms}


def test_failed_handshakes_are_all_counted_but_rarely_logged_and_never_as_warnings():
    with capture_logs() as logs:
        report = RefusalReport(OWN, None)
        for _ in range(100):
            report.refuse(Refusal(RefusalKind.HANDSHAKE, None, None, "an applicant"))
        report.refuse(Refusal(RefusalKind.WRONG_CHAIN, PEER, PEER, "another chain"))

    assert report.refused[RefusalKind.HANDSHAKE] == 100
    assert [(entry["kind"], entry["log_level"]) for entry in logs] == [
        ("handshake", "info"),
        ("wrong-chain", "warning"),
    ]


def test_refusals_are_counted_under_a_proven_name_only():
    report = RefusalReport(OWN, None)
    report.refuse(Refusal(RefusalKind.WRONG_CHAIN, PEER, PEER, "another chain"))
    report.refuse(Refusal(RefusalKind.NOT_A_MEMBER, OrgId("eve"), None, "a stranger"))

    assert report.refused == {RefusalKind.WRONG_CHAIN: 1, RefusalKind.NOT_A_MEMBER: 1}
    assert report.of(PEER).refused == {"wrong-chain": 1}
    assert report.of(OrgId("eve")).refused == {}


def test_a_frame_without_a_time_tells_no_clock():
    clock = PeerClock()
    clock.heard(0, mono_s=0)

    assert clock.ahead_ms(wall_ms=1_000, mono_s=0) is None


def test_a_peer_is_heard_on_either_link():
    report = RefusalReport(OWN, None)
    before = report.of(PEER).heard_s
    report.flow(PEER, Purpose.CONTROL).heard_s = 1.0
    report.flow(PEER, Purpose.BULK).heard_s = 2.0

    assert (before, report.of(PEER).heard_s) == (None, 2.0)
