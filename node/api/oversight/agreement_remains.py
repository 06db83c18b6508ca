"""Names the grants between an agreement's parties that a withdrawal from it leaves in force."""

import time
from collections.abc import Iterator
from contextlib import suppress

from node.api.oversight.permit_text import one_line
from node.api.oversight.stopping import shown_to
from node.api.session import Session
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.overview import MALFORMED
from node.base.messages import Message, edited
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Name
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.contract import view


def remaining_grants(session: Session, agreement: Digest) -> list[str]:
    """Those that `take_back` cannot name, because this member has no permit for their data under it. Blocks."""
    with suppress(OSError, *MALFORMED), shown_to(session) as shown:
        return [edited(note, one_line) for note in _notes(shown, agreement)]
    return []


def _notes(shown: Shown, agreement: Digest) -> Iterator[str]:
    record = agreements.agreement(view(shown.state, agreements.NAME), agreement)
    if record is None:
        return
    permit = shown.journal.last(Name.of(Kind.AGREEMENT, agreement))
    named = () if permit is None else permit.data
    for data in sorted(set(record.terms.data).difference(named)):
        for org in record.terms.parties:
            for grant in _valid_grants(shown, data, org):
                yield Message.finding(
                    "grant-outside-agreement",
                    "{org} keeps its access to {data} under grant {id}, which doesn't rest on this agreement. "
                    "{owner} can revoke it.",
                    org=org,
                    data=data,
                    id=grant.hex()[:12],
                    owner=data_owner(data),
                )


def _valid_grants(shown: Shown, data: str, org: OrgId) -> list[Digest]:
    grants = list(access.store.open_requests(view(shown.state, access.NAME), f"{data}/{org}"))
    if authorization := sharing.authorized_by(view(shown.state, sharing.NAME), data, org):
        grants.append(authorization)
    now_ms = time.time_ns() // 1_000_000
    return [grant for grant in grants if access.grant_refusal(shown.state, grant, time_ms=now_ms) is None]
