"""What a journal confirms of the uses in an audit trail."""

import pytest

from node.app.admin.audit_evidence import Evidence
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop
from node.core.permits.slots import CountSlot, DownloadSlot, FetchSlot, InputSlot, JobKeySlot

GRANT, FETCH, JOB = (bytes([number]) * 32 for number in range(3))
NAME = Name.of(Kind.GRANT, GRANT)
KEY = Release(NAME, DownloadSlot(1, GRANT).key)
COUNT = Release(NAME, CountSlot("fetches", FETCH, GRANT).key)


@pytest.mark.parametrize(
    ("entries", "is_legacy", "is_confirmed"),
    [
        pytest.param([KEY, Release(NAME, FetchSlot(FETCH, GRANT).key)], False, True, id="served"),
        pytest.param([KEY, COUNT], False, False, id="taken from the ledger after a restore"),
        pytest.param([COUNT], True, False, id="refused by 0.6.0"),
        pytest.param([KEY, Stop(NAME, time_ms=6)], True, True, id="served by 0.6.0"),
        pytest.param([KEY, Stop(NAME, time_ms=4)], True, False, id="repeated after a stop"),
    ],
)
def test_fetch_needs_a_release(entries, is_legacy, is_confirmed):
    evidence = Evidence(Journal([Permit(NAME, "grant"), *entries]))

    outcome = evidence.why_not_fetched({"ref": FETCH.hex(), "grant": GRANT.hex(), "version": 1}, 5, is_legacy=is_legacy)

    assert (not outcome) == is_confirmed


@pytest.mark.parametrize(("slot", "has_sent"), [(JobKeySlot(JOB), False), (InputSlot(JOB, 0), True)])
def test_job_needs_a_release_that_left(slot, has_sent):
    name = Name.of(Kind.JOB, JOB)

    assert Evidence(Journal([Permit(name, "job"), Release(name, slot.key)])).has_sent(JOB.hex()) == has_sent
