"""What `lepton permit show` lists as released."""

from node.api.oversight.permit_text import details_of
from node.app.consent.lifecycle.overview import Item
from node.app.consent.lifecycle.reach import Reach
from node.core.permits import Charge, EgressPolicy, Journal, Kind, Name, Permit, Release
from node.core.permits.journal import privacy_account
from node.core.permits.slots import EndSlot, PinSlot, SealSlot
from node.core.permits.status import USABLE

FREE, PRIVATE = b"\x11" * 32, b"\x22" * 32


def test_details_describe_what_left_and_omit_bookkeeping():
    study = Permit(Name.of(Kind.STUDY, bytes(32)), "Ages")
    releases = [
        Release(study.name, PinSlot(FREE).key),
        Release(study.name, SealSlot(FREE, 1).key),
        Release(study.name, EndSlot(FREE).key),
        Release(study.name, PinSlot(PRIVATE).key, charges=(Charge(privacy_account(study), 1_000),)),
        Release(study.name, "a slot of a later release"),
    ]
    reach = Reach(Journal([study, *releases]), EgressPolicy(), lambda name: USABLE)

    details = details_of(reach, Item(study, "active"))

    assert [release["what"] for release in details["releases"]] == [
        "the contribution to sum 1 of query 11111111",
        "the privacy cost of query 22222222",
        "a slot of a later release",
    ]
