"""When a `keep_until` is due, under clocks that jump and ledgers that lie."""

from hypothesis import given
from hypothesis import strategies as st

from node.app.consent.entries.deadlines import Deadline
from node.app.daemon.purge.countdown import Countdown
from node.app.text.timestamps import DAY_MS

DEADLINE = Deadline(bytes(32), False, "heart", 100 * DAY_MS)


def after(*checks):
    """Each check has the elapsed running time, the wall clock and the last block's time, in days."""
    countdown = Countdown()
    for elapsed, wall, block in checks:
        times = {"elapsed_ms": elapsed * DAY_MS, "wall_ms": wall * DAY_MS, "block_ms": block * DAY_MS}
        countdown = countdown.advanced([DEADLINE], **times)
    return countdown


def days_left(*checks):
    return after(*checks).remaining_ms(DEADLINE) / DAY_MS


def test_a_running_daemon_announces_30_days_ahead_and_is_due_on_the_date():
    assert not after((0, 69, 69)).is_announced(DEADLINE)
    assert after((0, 70, 70)).is_announced(DEADLINE)
    assert days_left((0, 70, 70), (29, 99, 99)) == 1
    assert days_left((0, 70, 70), (30, 100, 100)) == 0


def test_a_ledger_alone_neither_advances_nor_postpones_the_date():
    assert days_left((0, 70, 70), (10, 80, 999)) == 20
    assert days_left((0, 70, 70), (30, 100, 0)) == 0


def test_a_wall_clock_that_stays_wrong_does_not_advance_the_date():
    assert days_left((0, 70, 70), (0, 500, 70), (20, 520, 90)) == 10


def test_a_daemon_that_was_off_at_the_date_gives_a_new_notice():
    off = ((0, 70, 70), (20, 90, 90), (0, 110, 90), (0, 110, 110))

    assert days_left(*off) == 3
    assert days_left(*off, (3, 113, 113)) == 0


def test_later_outages_do_not_restart_the_notice():
    assert days_left((0, 110, 110), (2, 112, 112), (0, 120, 120), (1, 121, 121)) == 0


def test_correcting_the_clock_withdraws_the_notice():
    assert days_left((0, 10, 10), (0, 500, 500), (2, 502, 502), (0, 12, 502), (0, 500, 502)) == 3


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 20), st.integers(0, 999), st.booleans()), max_size=30))
def test_nothing_is_due_early_while_the_clock_or_the_ledger_is_right(steps):
    for is_clock_right in (True, False):
        now, checks = 60, []
        for running, off, wrong, is_wrong in steps:
            now += running + off
            other = wrong if is_wrong else now
            checks.append((running, now, other) if is_clock_right else (running, other, now))

            assert now >= 100 or days_left(*checks) > 0
