"""What a member that does not vote tells its operator."""

import pytest

from node.base.types import CEL_VERSION, Digest, Height, Member, MemberSet, OrgId, PublicKey, Tip
from node.engine.signing_permit import SigningPermit
from node.ledger.protocol import LATEST
from node.testing.signing import verify_hash

ZERO = Digest(bytes(32))
RISKY_ADVICE = "the network has no quorum without this member. To resume voting, run: lepton recover"


def restored_permit():
    return SigningPermit(
        OrgId("ada"),
        ZERO,
        silence=None,
        halt_at=None,
        nonce=ZERO,
        members_at=lambda height: None,
        verify=verify_hash,
        cel_version=CEL_VERSION,
    )


def why_silent(members, tips):
    member_set = MemberSet(tuple(Member(OrgId(org), PublicKey(bytes(32))) for org in members.split()))
    tips = {OrgId(org): Tip(Height(height), ZERO, Height(1), ()) for org, height in tips.items()}
    return restored_permit().why_silent(Height(5), member_set, tips)


@pytest.mark.parametrize(
    ("members", "tips"),
    [
        pytest.param("ada bob", {}, id="no peer has answered yet"),
        pytest.param("ada bob cid", {"bob": 5}, id="one peer has not answered yet"),
        pytest.param("ada bob", {"bob": 900}, id="replaying the time when the network was small"),
        pytest.param("ada bob", {"bob": 5, "cid": 900}, id="a later member is ahead"),
        pytest.param("bob", {"bob": 5}, id="replaying the time before it joined"),
        pytest.param("ada bob cid dot", {"bob": 5, "cid": 5, "dot": 5}, id="the others are a quorum"),
    ],
)
def test_recovery_is_not_suggested_while_the_chain_may_advance(members, tips):
    assert "recover" not in why_silent(members, tips)


def test_recovery_is_suggested_when_all_others_wait_for_this_member():
    assert why_silent("ada bob cid", {"bob": 5, "cid": 5}).endswith(RISKY_ADVICE)


def test_a_member_that_replays_the_time_of_a_sole_founder_waits_for_one_peer():
    assert "0 of 1 required peers" in why_silent("bob", {})


def test_a_sole_founder_is_told_to_import_the_ledger_first():
    reason = why_silent("ada", {})

    assert RISKY_ADVICE not in reason
    assert "If others joined later, ask one for an invite" in reason


def test_a_member_does_not_vote_under_a_protocol_version_that_it_lacks():
    permit = restored_permit()

    assert permit.why_incompatible(CEL_VERSION, LATEST) is None
    assert "install a newer Lepton" in permit.why_incompatible(CEL_VERSION, LATEST + 1)
