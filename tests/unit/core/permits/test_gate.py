"""The gate's rules, in the order of its docstring. `test_mutations` calls these tests, so they take no arguments."""

from dataclasses import replace

import pytest

from node.core.permits import (
    Charge,
    EgressPolicy,
    Exposure,
    Journal,
    Kind,
    Name,
    Output,
    Permit,
    Recipient,
    Refusal,
    Release,
    Stop,
    Use,
    gate,
)
from node.core.permits.egress import NO_LIMITS
from node.core.permits.journal import data_account, privacy_account, quota_account
from node.core.permits.status import USABLE, Condition, DataStatus

DATA, OTHER_DATA = "west/patients", "west/staff"
NORTH, SOUTH = Recipient("north", b"n" * 32), Recipient("south", b"s" * 32)
PINS = [Permit(Name.of(Kind.MEMBER, member.org), "", recipients=(member,)) for member in (NORTH, SOUTH)]
STUDY = Permit(Name.of(Kind.STUDY, "first"), "", b"terms", (OTHER_DATA, DATA), (NORTH, SOUTH))
PRIVATE = replace(STUDY, limit=10)
BUDGET = Permit(Name.of(Kind.BUDGET, DATA), "", data=(DATA,), limit=15)
USE = Use(STUDY.name, STUDY.terms, Output.INPUT, USABLE, (NORTH, SOUTH))
NOW_MS = 1_000


def journal_with(*entries):
    return Journal([*PINS, *entries])


def why_not(*entries, policy=NO_LIMITS, **changes):
    return gate.why_not(journal_with(*entries), policy, replace(USE, **changes), NOW_MS)


def send(journal, slot, digest=b"digest", *, cost=0, queries=0, **changes):
    """Record a release, or return its refusal."""
    decision = gate.release(
        journal, NO_LIMITS, replace(USE, **changes), slot, digest, NOW_MS, cost=cost, queries=queries
    )
    if isinstance(decision, Refusal):
        return decision
    for entry in decision:
        journal.apply(entry)
    return None


def test_every_output_needs_a_permit_that_was_not_stopped():
    for output in Output:
        assert why_not(STUDY, output=output) is None
        assert why_not(output=output) is Refusal.NO_PERMIT
        assert why_not(STUDY, Stop(STUDY.name), output=output) is Refusal.STOPPED


def test_unusable_data_refuses_every_output_without_its_reason():
    for condition in set(Condition) - {Condition.USABLE}:
        status = DataStatus(condition, "it is derived from west/visits")
        for output in Output:
            assert why_not(STUDY, output=output, status=status) is Refusal[f"DATA_{condition.name}"]
        assert why_not(status=status) is Refusal.NO_PERMIT


def test_later_permit_allows_the_same_again():
    assert why_not(STUDY, Stop(STUDY.name), STUDY) is None


def test_only_results_outlast_the_expiry():
    assert why_not(replace(STUDY, expires_ms=NOW_MS + 1)) is None
    assert why_not(replace(STUDY, expires_ms=NOW_MS), output=Output.RESULT) is None
    for output in (Output.ROWS, Output.INPUT, Output.FILE):
        assert why_not(replace(STUDY, expires_ms=NOW_MS), output=output) is Refusal.EXPIRED


def test_stop_that_keeps_results_ends_inputs_at_any_time():
    finish = Stop(STUDY.name, keeps_results=True)

    assert gate.why_not(journal_with(STUDY, finish), NO_LIMITS, USE, 0) is Refusal.EXPIRED
    assert why_not(STUDY, finish, output=Output.RESULT) is None
    assert why_not(STUDY, Stop(STUDY.name), finish, output=Output.RESULT) is Refusal.STOPPED


def test_permit_ends_with_any_that_it_requires():
    agreement = Permit(Name.of(Kind.AGREEMENT, "pact"), "")
    dependent = replace(STUDY, requires=(PINS[0].name, agreement.name))

    assert why_not(dependent, agreement) is None
    assert why_not(dependent) is Refusal.NO_PERMIT
    assert why_not(dependent, agreement, Stop(agreement.name)) is Refusal.STOPPED
    assert why_not(dependent, replace(agreement, expires_ms=NOW_MS)) is Refusal.EXPIRED


def test_terms_must_be_the_permits():
    assert why_not(STUDY, terms=b"forged") is Refusal.OTHER_TERMS


def test_every_recipient_must_be_in_the_permit():
    assert why_not(replace(STUDY, recipients=(NORTH,))) is Refusal.OTHER_RECIPIENT


def test_replaced_key_counts_only_once_it_is_pinned():
    replaced = (replace(SOUTH, key=b"x" * 32),)
    pin = replace(PINS[1], recipients=replaced)

    assert why_not(STUDY, recipients=replaced) is Refusal.OTHER_KEY
    assert why_not(STUDY, pin, recipients=replaced) is None
    assert why_not(STUDY, pin) is Refusal.OTHER_KEY


def test_stopped_member_gets_nothing_with_or_without_a_key():
    for key in (SOUTH.key, None):
        assert why_not(STUDY, Stop(PINS[1].name), recipients=(replace(SOUTH, key=key),)) is Refusal.OTHER_KEY


def test_egress_policy_applies_to_the_approved_exposure_and_the_size_of_each_use():
    masked = replace(STUDY, exposure=Exposure(contributors=3, is_masked=True))
    unmasked = replace(STUDY, exposure=Exposure(contributors=2, is_masked=False))
    policy = EgressPolicy(require_secure=True, values_max=10)

    for output in (Output.INPUT, Output.RESULT):
        assert why_not(masked, policy=policy, output=output, values=10) is None
        assert why_not(masked, policy=policy, output=output, values=11) is Refusal.EGRESS
        assert why_not(unmasked, policy=policy, output=output) is Refusal.EGRESS


def test_egress_policy_ignores_permits_that_are_not_for_jobs_or_studies():
    grant = replace(STUDY, name=Name.of(Kind.GRANT, "first"))

    assert why_not(grant, permit=grant.name, policy=EgressPolicy(require_secure=True), output=Output.ROWS) is None


def test_budgeted_rows_need_a_key_release_for_every_recipient():
    north, south = (Permit(Name.of(Kind.KEY, DATA, org), "") for org in STUDY.orgs)

    assert why_not(STUDY, BUDGET, north, south, output=Output.ROWS) is None
    assert why_not(STUDY, BUDGET, north, output=Output.ROWS) is Refusal.KEY_WITHHELD
    assert why_not(STUDY, BUDGET, north, south, Stop(south.name), output=Output.ROWS) is Refusal.KEY_WITHHELD


def test_budgeted_input_must_be_private_with_the_budgets_unit():
    assert why_not(PRIVATE, BUDGET) is None
    assert why_not(STUDY, BUDGET) is Refusal.NOT_PRIVATE
    assert why_not(PRIVATE, replace(BUDGET, unit="person")) is Refusal.OTHER_UNIT


def test_removed_budget_restricts_nothing():
    assert why_not(STUDY, BUDGET, replace(BUDGET, limit=None)) is None


def test_release_has_its_slot_digest_and_nonzero_charges():
    decision = gate.release(journal_with(PRIVATE, BUDGET), NO_LIMITS, USE, "round 1", b"digest", NOW_MS, cost=3)

    charges = Charge(privacy_account(STUDY), 3), Charge(data_account(DATA), 3)
    assert decision == [Release(STUDY.name, "round 1", b"digest", charges, NOW_MS)]


def test_sending_the_same_content_again_is_free_until_a_stop():
    journal = journal_with(PRIVATE)

    assert [send(journal, "round 1", cost=10) for _ in range(2)] == [None, None]
    assert journal.total(privacy_account(STUDY)) == 10
    journal.apply(Stop(STUDY.name))
    assert send(journal, "round 1") is Refusal.STOPPED


def test_used_slot_takes_no_other_content_or_permit():
    other = replace(STUDY, name=Name.of(Kind.STUDY, "second"))
    journal = journal_with(STUDY, other)
    send(journal, "round 1")

    assert send(journal, "round 1", b"other") is Refusal.SLOT_USED
    assert send(journal, "round 1", permit=other.name) is Refusal.SLOT_USED


def test_queries_stay_within_the_quota():
    journal = journal_with(replace(STUDY, quota=2))

    assert [send(journal, slot, queries=1) for slot in "abc"] == [None, None, Refusal.OVER_QUOTA]
    assert journal.total(quota_account(STUDY)) == 2


def test_versions_of_a_study_share_the_limit_but_not_the_quota():
    first = replace(PRIVATE, family="origin", quota=1)
    second = replace(first, name=Name.of(Kind.STUDY, "second"))
    journal = journal_with(first, second)
    send(journal, "a", cost=6, queries=1)

    assert send(journal, "b", cost=5, queries=1, permit=second.name) is Refusal.OVER_LIMIT
    assert send(journal, "b", cost=4, queries=1, permit=second.name) is None


def test_a_refresh_without_new_data_shares_the_quota():
    first = replace(STUDY, quota=2)
    second = replace(first, name=Name.of(Kind.STUDY, "second"), quota_of=first.name.subject)
    journal = journal_with(first, second)
    send(journal, "a", queries=1)

    assert [send(journal, slot, queries=1, permit=second.name) for slot in "bc"] == [None, Refusal.OVER_QUOTA]


def test_all_uses_of_a_data_set_share_its_budget():
    job = replace(PRIVATE, name=Name.of(Kind.JOB, "job"))
    journal = journal_with(PRIVATE, job, BUDGET)
    send(journal, "a", cost=10)

    assert send(journal, "b", cost=6, permit=job.name) is Refusal.OVER_BUDGET
    assert send(journal, "b", cost=5, permit=job.name) is None


def test_budget_below_the_spending_ends_inputs_but_not_results():
    journal = journal_with(PRIVATE, BUDGET)
    send(journal, "a", cost=5)

    journal.apply(Stop(BUDGET.name, limit=4))

    assert send(journal, "b") is Refusal.OVER_BUDGET
    assert send(journal, "b", output=Output.RESULT) is None


def test_release_cannot_refund():
    for refund in ({"cost": -1}, {"queries": -1}):
        with pytest.raises(AssertionError, match="no refunds"):
            send(journal_with(PRIVATE), "a", **refund)


LINKAGE = Permit(Name.of(Kind.LINKAGE, "first"), "", STUDY.terms, (DATA,), (NORTH, SOUTH), quota=10)


def test_policy_against_linkage_forbids_only_linkages():
    policy = EgressPolicy(allow_linkage=False)

    assert why_not(LINKAGE, permit=LINKAGE.name) is None
    assert why_not(LINKAGE, permit=LINKAGE.name, policy=policy) is Refusal.NO_LINKAGE
    assert why_not(STUDY, policy=policy) is None


def test_budget_that_is_set_later_blocks_a_linkage():
    assert why_not(LINKAGE, BUDGET, permit=LINKAGE.name) is Refusal.NOT_PRIVATE


def test_attempts_of_a_linkage_share_its_quota_across_approvals():
    journal = journal_with(LINKAGE)

    assert send(journal, "attempt 1", queries=6, permit=LINKAGE.name) is None
    journal.apply(Stop(LINKAGE.name))
    journal.apply(LINKAGE)

    assert send(journal, "attempt 2", queries=5, permit=LINKAGE.name) is Refusal.OVER_IDS_MAX
    assert send(journal, "attempt 3", queries=4, permit=LINKAGE.name) is None
    assert journal.total(quota_account(LINKAGE)) == 10
