"""Works out the grants that an owner gives by signing an agreement. Functions block."""

from collections.abc import Sequence
from itertools import product

from node.api.errors import InvalidArgument
from node.api.oversight.permit_text import Row, one_line
from node.api.oversight.stopping import shown_to
from node.api.session import Session
from node.app.consent.entries.grant_terms import agreed_basis
from node.app.consent.entries.sharing_review import grant_review
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.app.text.grant_text import WHOLE_FILE
from node.base.messages import Message
from node.base.types import ZERO_DIGEST, Digest, data_owner
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.access.validation import is_granted
from node.ledger.contracts.contract import view
from node.ledger.state import Readable


def agreed_grants(session: Session, id_: Digest) -> list[access.GrantAgreed]:
    """One for each of this member's data sets, recipient and purpose, unless it exists. Raises `InvalidArgument`."""
    with shown_to(session) as shown:
        terms = access.agreement_terms(shown.state, id_)
        if terms is None or terms.recipients is None:
            raise InvalidArgument(
                Message.of(
                    "only an agreement that names its recipients can grant. Sign it without granting, and grant the "
                    "parties' requests instead"
                )
            )
        own = [data for data in terms.data if data_owner(data) == shown.org]
        recipients = [org for org in terms.recipients if org != shown.org]
        if not own or not recipients:
            raise InvalidArgument(
                Message.of("the agreement gives none of your data to another party, so sign it without granting")
            )
        columns = {data: _columns(session, shown.state, terms, data) for data in own}
        if not any(columns.values()):
            raise InvalidArgument(
                Message.of(
                    "nothing was granted, because your vault has no covered version of {data}, whose columns a grant "
                    "must list. You can sign without granting, and grant once the data set exists",
                    data=own[0],
                )
            )
        calls = []
        for data, recipient, purpose in product(own, recipients, terms.purposes):
            granted = access.GrantTerms(access.widest_first(terms.operations), agreement=id_, columns=columns[data])
            call = access.GrantAgreed(data, recipient, purpose, granted)
            if columns[data] and not is_granted(shown.state, call):
                calls.append(call)
    for data in own:
        if not columns[data]:
            session.say(
                Message.of(
                    "{data} is not granted, because your vault has no covered version. Repeat this once it has",
                    data=data,
                )
            )
    return calls


def review_agreed(session: Session, calls: Sequence[access.GrantAgreed]) -> tuple[list[Row], list[str]]:
    """What the prompt says about the grants, and their findings."""
    with shown_to(session) as shown:
        reviews = [grant_review(shown, agreed_basis(ZERO_DIGEST, call), call.granted) for call in calls]
    rows = []
    for data, review in {review.data: review for review in reviews}.items():
        recipients = ", ".join(dict.fromkeys(call.recipient for call in calls if call.data == data))
        columns = one_line(review.columns_text)
        grant = Message.of(
            "to {orgs}, in each version that has only these columns: {columns}", orgs=recipients, columns=columns
        )
        rows.append((Message.of("grants {data}", data=data), grant))
    if any(call.granted.releases_rows for call in calls):
        effect = Message.of("Once all parties have signed, the recipients can fetch the raw rows.")
        rows.append(("effect", Message(effect, " ", WHOLE_FILE)))
    return rows, [finding for review in reviews for finding in review.findings]


def _columns(session: Session, state: Readable, terms: agreements.Terms, data: str) -> tuple[str, ...]:
    """Those of the latest covered version, according to the vault. Empty if it has none."""
    records = {record.root: record for record in stored_records(Folder(session.folder), session.settings.org_id, data)}
    for version in reversed(list(sharing.versions(view(state, sharing.NAME), data))):
        if version.commitment not in records or not terms.covers_version(data, version.number):
            continue
        columns = tuple(column.name for column in records[version.commitment].columns)
        if len(columns) > sharing.COLUMNS_MAX:
            raise InvalidArgument(
                Message.of(
                    "{data} has {count:,} columns, but a grant can list only {limit}. Sign without "
                    "granting, and grant a request instead",
                    data=data,
                    count=len(columns),
                    limit=sharing.COLUMNS_MAX,
                )
            )
        return columns
    return ()
