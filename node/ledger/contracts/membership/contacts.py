"""The contact that a member publishes for the others' approvers."""

from dataclasses import dataclass

from node.base.types import OrgId
from node.ledger.contracts.about import CHARACTERS_MAX
from node.ledger.contracts.contract import Context, Rejected, View, is_text


@dataclass(frozen=True, slots=True)
class Contact:
    """`contact`: replace the caller's contact. An empty text removes it from the state, but not from earlier blocks."""

    text: str


def publish_contact(context: Context, call: Contact) -> None:
    """Publish, replace or remove the caller's contact."""
    if context.org not in context.members.keys:
        raise Rejected("not-a-member", "Only a member can publish a contact.")
    if why := why_not_contact(call.text):
        raise Rejected("bad-contact", why)
    if call.text:
        context.store(f"contact/{context.org}", call)
    else:
        context.delete(f"contact/{context.org}")
    context.emit("contact", context.org.encode())


def why_not_contact(text: str) -> str | None:
    """Why the ledger refuses a contact; None if it accepts it."""
    limit = CHARACTERS_MAX["contact"]
    return None if is_text(text, limit) else f"A contact is one line of at most {limit} characters."


def contact_of(membership: View, org: OrgId) -> str:
    """Empty if the organisation has published none."""
    return (membership.load(Contact, f"contact/{org}") or Contact("")).text
