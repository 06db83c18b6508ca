"""What both oracles share. They know what the operator saw and did, and never read the journal."""

from copy import deepcopy
from dataclasses import dataclass, field

from node.ledger.contracts import privacy
from tests.tools.permit_search.world import DATA


class Leak(AssertionError):
    """The owner has sent something that its people have not allowed."""


def require(is_allowed, why_not):
    if not is_allowed:
        raise Leak(why_not)


@dataclass
class Consent:
    """The operator's own notes. A restore takes them back to the time of its backup."""

    cards: dict
    """The accepted card of each member."""
    budgets: dict = field(default_factory=dict)


class Oracle:
    """Consent is noted before the operator gives it, and a stop after the command has returned."""

    def __init__(self, world, consent_type):
        self.world = world
        self.consent = consent_type({org: member.card for org, member in world.members.items()})

    def copy(self):
        return deepcopy(self.consent)

    def restored(self, backup):
        """Newer consent is gone. Newer stops hold only if the ledger shows them."""
        self.consent = deepcopy(backup)
        for data in DATA:
            if (budget := privacy.budget(self.world.state, data)) is not None:
                self.lower_budget(data, budget.limit)

    def lower_budget(self, data, limit):
        self.consent.budgets[data] = min(limit, self.consent.budgets.get(data, limit))

    def confirmed(self, line):
        """The operator confirms a line of `lepton permit list`."""
        if line["kind"] == "member":
            (org,) = line["recipients"]
            self.consent.cards[org] = self.world.card(org)
        elif line["kind"] == "budget":
            (data,) = line["data"]
            self.consent.budgets.pop(data, None)
            if (budget := privacy.budget(self.world.state, data)) is not None:
                self.lower_budget(data, budget.limit)

    def stopped(self, line):
        """The operator has stopped one."""
        if line["kind"] == "member":
            self.consent.cards[line["recipients"][0]] = None
        elif line["kind"] == "budget":
            self.lower_budget(line["data"][0], 0)

    def observe(self):
        """Called after the ledger has changed."""

    def signed(self, method, call):
        """Judge a transaction."""

    def recipient(self, card):
        org = card.body.org
        require(self.consent.cards[org] == card, f"nobody has accepted these keys of {org}")
        return org
