"""When a transfer is given up: by the bytes that arrive, and beside what the other sources took."""

from math import inf

import pytest

from node.base.types import OrgId
from node.core.transfer import PROGRESS_BYTES, Speeds, TransferProgress

A, B, C, D = map(OrgId, "abcd")
MIB = 1 << 20


def measured(**took_s: float) -> Speeds:
    """Speeds after each member sent a mebibyte in so many seconds; in `inf` it has not finished."""
    speeds = Speeds()
    for org, seconds in took_s.items():
        speeds.begin(OrgId(org))
        if seconds < inf:
            progress = TransferProgress(5, now_s=0)
            progress.arrived(MIB, now_s=seconds)
            speeds.measure(OrgId(org), progress, now_s=seconds)
    return speeds


def test_every_64_kib_give_another_deadline():
    progress = TransferProgress(5, now_s=0)
    progress.arrived(PROGRESS_BYTES - 1, now_s=4)
    assert progress.expires_at == 5

    progress.arrived(1, now_s=4.5)

    assert progress.expires_at == 9.5


def test_the_receivers_own_work_does_not_count():
    progress = TransferProgress(5, now_s=0)

    progress.pause(3)

    assert progress.expires_at == 8


def test_a_source_may_take_ten_times_what_most_others_took():
    speeds = measured(a=1, b=2, c=100)
    progress = TransferProgress(5, now_s=0, median_of_others=lambda: speeds.median_of_others(C, since_s=0))
    progress.arrived(MIB, now_s=18)

    # Most took two seconds for a mebibyte; the next 64 KiB belong to what is compared.
    assert progress.expires_at == pytest.approx(10 * 2 * (1 + PROGRESS_BYTES / MIB))


@pytest.mark.parametrize("speeds", [measured(a=1, d=inf), measured(a=1, b=inf, d=inf), measured(a=1, b=inf), Speeds()])
def test_few_quick_sources_are_no_measure_for_the_others(speeds):
    assert speeds.median_of_others(D, since_s=0) == inf


def test_what_the_others_took_before_a_transfer_began_is_no_measure_for_it():
    speeds = measured(a=1, b=2)

    assert speeds.median_of_others(C, since_s=1.5) == inf
