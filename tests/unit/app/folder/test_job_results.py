"""Which jobs the daemon looks at in each block, to record their results."""

from node.app.consent.entries.job_results import AwaitedResults
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop
from node.core.permits.slots import PinSlot, ResultSlot


class CountingJournal(Journal):
    lookups = 0

    def release(self, slot):
        self.lookups += 1
        return super().release(slot)


def run_job(journal, number, *steps):
    """Approve a job, and apply the named steps. Returns its permit's name."""
    id_ = bytes([number]) * 32
    name = Name.of(Kind.JOB, id_)
    entries = {
        "begin": Release(name, PinSlot(id_).key),
        "result": Release(name, ResultSlot(id_).key),
        "finish": Stop(name, keeps_results=True),
        "leave": Stop(name),
    }
    for entry in (Permit(name, "job"), *map(entries.get, steps)):
        journal.apply(entry)
    return name


def test_jobs_that_are_over_cost_no_lookup():
    journal, awaited = CountingJournal(), AwaitedResults()
    for number in range(0, 90, 3):
        run_job(journal, number, "begin", "result", "finish")
        run_job(journal, number + 1, "begin", "leave")
        run_job(journal, number + 2, "finish")
    running = run_job(journal, 99, "begin")
    awaited.permits(journal)
    journal.lookups = 0

    permits = awaited.permits(journal)

    assert ([permit.name for permit in permits], journal.lookups) == ([running], 0)


def test_a_finished_permit_is_awaited_until_its_result_is_recorded():
    journal, awaited = Journal(), AwaitedResults()
    awaited.permits(journal)
    name = run_job(journal, 1, "begin", "finish")

    assert awaited.permits(journal) == awaited.permits(journal) == [journal.permit(name)]

    journal.apply(Release(name, ResultSlot(bytes([1]) * 32).key))

    assert awaited.permits(journal) == []


def test_a_restored_journal_is_read_from_its_beginning():
    journal, restored, awaited = Journal(), Journal(), AwaitedResults()
    name = run_job(restored, 1, "begin", "finish")
    run_job(journal, 1, "begin", "result", "finish")
    awaited.permits(journal)

    assert awaited.permits(restored) == [restored.permit(name)]
