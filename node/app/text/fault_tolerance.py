"""The warning about a network that needs every member for a quorum."""

from node.app.text.units import counted

FAULT_TOLERANT_MEMBERS_MIN = 4
FOURTH_MEMBER = "grow to four members; the fourth needs no data. See docs/members.md#a-fourth-member-without-data"


def no_tolerance(members: int) -> str:
    """What a failure does to a network of fewer than `FAULT_TOLERANT_MEMBERS_MIN`."""
    return (
        f"a network of {counted(members, 'member')} tolerates no failure: its ledger stops while a member is offline, "
        "and for good if one loses its keys"
    )
