"""What a journal's entries add up to. `test_mutations` calls these tests, so they take no arguments."""

from dataclasses import replace

from node.core.permits import Charge, Journal, Kind, Name, Permit, Release, Stop
from node.core.permits.lineage import Ancestor, Derivation, Exclusion, Replacement, Step

DATA = "west/patients"
JOB = Permit(Name.of(Kind.JOB, bytes(32)), "", limit=10)
BUDGET = Permit(Name.of(Kind.BUDGET, DATA), "", limit=10)


def test_stop_with_a_limit_lowers_but_never_raises():
    for before, stop, after in ((10, 9, 9), (10, 11, 10), (10, 0, 0), (None, 5, 5)):
        journal = Journal([replace(JOB, limit=before), Stop(JOB.name, limit=stop)])

        assert journal.permit(JOB.name).limit == after


def test_only_exclusions_and_budgets_count_as_restrictions():
    assert Journal([JOB, Stop(BUDGET.name)]).restrictions == 0
    assert Journal([BUDGET]).restrictions == 1
    assert Journal([BUDGET, Exclusion(DATA, ())]).restrictions == 2


def test_stopped_budget_is_zero():
    assert Journal([BUDGET, Stop(BUDGET.name)]).budget(DATA).limit == 0


def test_stops_since_a_length_include_those_that_a_permit_has_replaced():
    later = Stop(JOB.name, "later")

    assert Journal([JOB, Stop(JOB.name), later, JOB]).stops_since(2) == [later]


def test_names_since_a_length_are_those_of_later_permits_and_stops():
    assert Journal([JOB, BUDGET, Stop(JOB.name)]).names_since(1) == [BUDGET.name, JOB.name]


def test_stop_creates_no_permit():
    assert Journal([Stop(JOB.name, limit=5), Stop(JOB.name, keeps_results=True)]).last(JOB.name) is None


def test_stopped_permit_is_listed_only_on_request_and_keeps_its_history():
    journal = Journal([JOB, BUDGET, Stop(JOB.name)])

    assert journal.permits() == [BUDGET]
    assert journal.permits(Kind.JOB, stopped=True) == [JOB]
    assert journal.history(JOB.name) == [JOB, Stop(JOB.name)]
    assert journal.length == 3


def test_releases_are_listed_by_permit():
    own = Release(JOB.name, "a")

    assert Journal([own, Release(BUDGET.name, "b")]).releases(JOB.name) == [own]
    assert Journal([own]).has_releases(JOB.name)
    assert not Journal([own]).has_releases(BUDGET.name)


def test_a_release_keeps_the_permit_of_its_time():
    later = replace(JOB, options=b"other rows")

    journal = Journal([Release(JOB.name, "a"), JOB, Release(JOB.name, "b"), later, Release(JOB.name, "c")])

    assert [journal.permit_of(slot) for slot in "abc"] == [None, JOB, later]


def test_total_can_be_raised_but_not_lowered():
    journal = Journal([Release(JOB.name, "a", charges=(Charge("account", 5),))])

    assert journal.raised_to(JOB.name, "account", 4) == journal.raised_to(JOB.name, "account", 5) == []
    journal.apply(*journal.raised_to(JOB.name, "account", 7))
    assert journal.total("account") == 7


def test_permits_of_several_kinds_keep_the_order_of_their_first_entry():
    other, again = Permit(Name.of(Kind.JOB, "other"), ""), replace(JOB, title="again")

    journal = Journal([JOB, BUDGET, other, again])

    assert journal.permits(Kind.BUDGET, Kind.JOB) == journal.permits() == [again, BUDGET, other]
    assert journal.permits(Kind.JOB) == [again, other]


def test_unfinished_permits_exclude_stopped_and_expired_ones_until_they_are_permitted_again():
    for stop in (Stop(JOB.name), Stop(JOB.name, keeps_results=True)):
        assert Journal([JOB, BUDGET, stop]).unfinished() == [BUDGET]
        assert Journal([JOB, BUDGET, stop, JOB]).unfinished() == [JOB, BUDGET]


def test_a_lowered_permit_is_unfinished():
    assert Journal([JOB, Stop(JOB.name, limit=5)]).unfinished() == [replace(JOB, limit=5)]


def test_version_keeps_its_derivation_through_exclusions_and_later_joins():
    first = Derivation("west/cohort", Step.JOIN, (Ancestor("west/visits", b"old", None),), root=b"1")
    interrupted = replace(first, ancestors=(Ancestor("west/visits", b"new", None),), root=None)

    lineage = Journal([first, Replacement(b"2", b"1"), Replacement(b"3", b"2"), interrupted]).lineage

    assert lineage.derivation("west/cohort", b"3") == first
    assert lineage.derivation("west/cohort", b"4") == interrupted
    assert lineage.descendants(["west/visits"]) == ["west/cohort"]
