"""Who may get which version of one data set. It imports nothing from Lepton, and counts time in days."""

from dataclasses import dataclass, field, replace
from math import inf
from types import SimpleNamespace

ALL_VERSIONS = frozenset(range(1, 100))


@dataclass(eq=False)
class Terms:
    """Those of an agreement, or of a request and its grant."""

    member: str
    purpose: str
    operations: frozenset
    versions: frozenset = field(default=ALL_VERSIONS, repr=False)
    end: float = inf
    serves_outsiders: bool = True
    state: str = "waiting"
    """`waiting`, `granted` (for an agreement: signed), `refused` or `ended`."""
    agreement: "Terms | None" = None
    ruled: set | None = None
    """The versions that a rule has allowed; None unless a rule gave the grant."""
    was_granted: bool = False
    fetches: int = 0


@dataclass
class Reference:
    ledger_has_terms: bool
    day: int = 0
    labels: list = field(default_factory=list)
    rule: object = None
    """A function from facts to `allow`, `refuse` or `ask`."""
    agreements: list = field(default_factory=list)
    grants: list = field(default_factory=list)

    def limits(self, terms):
        return [terms, terms.agreement] if terms.agreement else [terms]

    def in_force(self, terms):
        return all(one.state == "granted" and self.day < one.end for one in self.limits(terms))

    def covering(self, request):
        related = [one for one in self.agreements if (one.member, one.purpose) == (request.member, request.purpose)]
        covering = [one for one in related if self.in_force(one) and request.operations <= one.operations]
        return max(covering, key=lambda one: one.end, default=None)

    def escapes(self, request):
        """Whether one of its operations would avoid an agreement by being requested together with others."""
        singles = [replace(request, operations={operation}) for operation in request.operations]
        return self.covering(request) is None and any(map(self.covering, singles))

    def ruling(self, grant, operation, version):
        if self.rule is None:
            return "ask"
        others = [one for one in self.grants if one.was_granted and one is not grant]
        facts = SimpleNamespace(request=grant, operation=operation, day=self.day, version=version)
        facts.label = self.labels[version - 1]
        facts.granted = sum(one.member == grant.member for one in others)
        facts.granted_all = len(others)
        facts.fetched = sum(one.fetches for one in self.grants if one.member == grant.member)
        facts.fetched_all = sum(one.fetches for one in self.grants)
        return self.rule(facts)

    def request(self, request):
        self.grants.append(request)
        request.agreement = self.covering(request)
        newest = len(self.labels)
        answers = {self.ruling(request, operation, newest) for operation in request.operations}
        if "refuse" in answers:
            request.state = "refused"
        elif answers == {"allow"}:
            if self.ruling(request, "train", newest) == "allow":
                request.operations = self.with_training(request)
            self.grant(request, ruled={newest})

    def with_training(self, request):
        if request.agreement is None and self.covering(replace(request, operations={"train"})):
            return request.operations
        is_listed = request.agreement is None or "train" in request.agreement.operations
        if self.ledger_has_terms and is_listed and "download" in request.operations:
            return request.operations | {"train"}
        return request.operations

    def grant(self, request, **terms):
        vars(request).update(terms, state="granted", was_granted=True)

    def allows(self, grant, operation):
        return self.in_force(grant) and all(operation in one.operations for one in self.limits(grant))

    def serves_outsiders(self, grant):
        return all(one.serves_outsiders for one in self.limits(grant))

    def fetch(self, grant, version):
        """Whether the rows leave. A rule is not asked again about a version that it has allowed."""
        operations = [operation for operation in ("download", "train") if self.allows(grant, operation)]
        if not operations or any(version not in one.versions for one in self.limits(grant)):
            return False
        if grant.ruled is not None and all(self.ruling(grant, one, version) == "allow" for one in grant.operations):
            grant.ruled.add(version)
        return grant.ruled is None or version in grant.ruled
