"""Checks whose work another member's rows may serve.

A grant's beneficiaries never change, and no job, study or task gains a member. So one check, when the rows are
committed to the work, lasts until it ends. Only grants and agreements from protocol version 6 have such a limit.
"""

from collections.abc import Collection

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts.access.permissions import grant_terms
from node.ledger.contracts.contract import Refusal
from node.ledger.state import Readable


def beneficiary_refusal(ledger: Readable, id_: Digest | None, data: str, members: Collection[OrgId]) -> Refusal | None:
    """Why the rows under this grant may not serve work among these members; None if they may, or need no grant."""
    terms = None if id_ is None else grant_terms(ledger, id_)
    if terms is None or not (outsiders := terms.outsiders(members)):
        return None
    source = "its grant"
    if terms.agreement is not None:
        source += f" under agreement {terms.agreement.hex()[:8]}"
    return Refusal(
        "not-beneficiary",
        f"{data} may serve only work among the parties and beneficiaries of {source} "
        f"({', '.join(terms.beneficiaries or ())}), not {', '.join(outsiders)}. "
        f"Propose the work among those members, or ask {data_owner(data)} for terms that name the others.",
    )
