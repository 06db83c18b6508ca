"""Refreshes of studies, and their deferrals."""

from dataclasses import replace

import pytest

from node.ledger.contracts import privacy, sharing, studies
from node.ledger.contracts.about import About
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.training import Used
from tests.tools.study_bench import ANALYST, StudyBench, digest_of


def refresh(bench, id_=None, by=ANALYST):
    return bench.bench.call(by, "refresh", studies.Refresh(id_ or bench.id))[0]


def view_of(bench, id_):
    return studies.study(bench.bench.view, id_)


def rejection(bench, org, method, payload):
    with pytest.raises(Rejected) as caught:
        bench.bench.call(org, method, payload)
    return caught.value.code


def test_a_refresh_keeps_the_terms_and_added_levels_and_takes_effect_with_the_last_approval():
    bench = StudyBench(2, plan=b'{"disclosure":"exact",}')
    bench.id = bench.bench.call(ANALYST, "propose-described", studies.DescribedTerms(bench.terms, About("Ada")))[0]
    bench.bench.call("m0", "add-levels", studies.AddLevels(bench.id, (("stage", "IV"),)))
    bench.activate()

    first = refresh(bench)
    second = refresh(bench, first, by="m1")
    bench.bench.call("m1", "defer", studies.Defer(second))
    bench.bench.call("m0", "approve", studies.Approve(second, digest_of(1), 10))

    shown = view_of(bench, second)
    assert (shown.terms, shown.about) == (replace(bench.terms, amends=first), About("Ada"))
    assert (shown.is_refresh, shown.added_levels, shown.deferred) == (True, (("stage", "IV"),), ("m1",))
    assert (bench.study.state, bench.study.is_refresh) == (studies.StudyState.ACTIVE, False)
    bench.bench.call("m1", "approve", studies.Approve(second, digest_of(2), 10))
    assert (bench.study.successor, view_of(bench, first).successor) == (second, second)
    assert view_of(bench, second).deferred == ()


def test_a_refresh_of_a_private_study_has_the_same_limit_and_account():
    bench = StudyBench(1)
    limit = studies.PrivacyLimit(1_000, None)
    private = bench.bench.call(ANALYST, "propose-private", studies.PrivateTerms(bench.terms, limit))[0]
    bench.bench.call("m0", "register", sharing.Register("rows", digest_of(1)), contract=sharing.SHARING)
    bench.bench.call("m0", "set-budget", privacy.SetBudget("m0/rows", 2_000, "1e-05"), contract=privacy.PRIVACY)
    bench.bench.call("m0", "approve", studies.Approve(private, digest_of(1), 10, (Used("m0/rows", 1, None),)))

    shown = view_of(bench, refresh(bench, private))

    assert (shown.privacy, shown.origin) == (limit, private)


def test_only_participants_refresh_an_active_study_and_only_awaited_owners_defer():
    bench = StudyBench(2)
    assert rejection(bench, ANALYST, "refresh", studies.Refresh(bench.id)) == "not-approved"
    assert rejection(bench, "m0", "defer", studies.Defer(bench.id)) == "not-awaited"
    bench.activate()

    assert rejection(bench, "outsider", "refresh", studies.Refresh(bench.id)) == "not-participant"
    assert rejection(bench, ANALYST, "refresh", studies.Refresh(digest_of(1))) == "unknown-study"
    assert rejection(bench, ANALYST, "defer", studies.Defer(refresh(bench))) == "not-awaited"
    bench.bench.call("m0", "withdraw", studies.Withdraw(bench.id, ""))
    assert rejection(bench, ANALYST, "refresh", studies.Refresh(bench.id)) == "ended"


def test_protocol_4_has_no_refreshes():
    bench = StudyBench(1, protocol=4).activate()

    with pytest.raises(Rejected):
        refresh(bench)
