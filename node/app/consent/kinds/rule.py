"""The permits of access rules, which grant requests without a person."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, replace

from node.app.consent.entries import declines
from node.app.consent.entries.access_rules import admits, grants_nothing, rule_in_force
from node.app.consent.entries.sharing_review import rule_reviews
from node.app.consent.entries.shown import RuleOptions, Shown, id_in
from node.app.consent.entries.stops import family_names, new_stops
from node.app.consent.kinds.interface import ON_LEDGER, Local, Unilateral
from node.app.consent.kinds.method import Call, Consent, Method, Publishes, Row, TakesBack
from node.app.text.timestamps import iso
from node.app.text.words import word
from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.types import Digest, Height, data_owner
from node.core.permits import Entry, Journal, Kind, Name, Permit, Stop
from node.ledger.contracts import access, rules, sharing
from node.ledger.contracts.access.rule_decisions import data_facts
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import head


class Rule(Unilateral):
    """A version of an access contract."""

    renewal_advice = "to deploy a new version, run: {lepton contract upgrade} FILE"
    stop_note = "This closes the whole contract: the version in force, and any that is scheduled."

    def methods(self) -> Mapping[str, Method]:
        deploy = Method(Publishes.DECISION, "access-rules-set", consent=_consent, permits=_deployed)
        closing = TakesBack("closing of access contract {rules.name}", _versions, applies=_is_closing)
        return {
            "rules.deploy": deploy,
            "rules.upgrade": replace(deploy, takes_back=closing),
            "sharing.register": Method(
                Publishes.DECISION, "data-registered", permits=_described_rules, may_permit=_has_rules
            ),
        }

    def ended(self, shown: Shown, permit: Permit) -> Iterable[Entry]:
        if _is_superseded(shown.state, permit):
            yield Stop(permit.name, ON_LEDGER)

    def withdrawal(self, state: Readable, permit: Permit, why: str) -> Call | None:
        name = decode(rules.RuleSet, permit.terms).name
        closed = rules.RuleSet(name, (), (), (), rules.Otherwise(rules.Outcome.REFUSE, "The contract is closed."))
        return rules.NAME, "upgrade", rules.Upgrade(closed, Height(0))

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        return shown.missing(_open_rules(shown))

    def term_rows(self, permit: Permit) -> Iterable[Row]:
        rule_set = decode(rules.RuleSet, permit.terms)
        options = decode(RuleOptions, permit.options)
        yield from _rule_rows(rule_set, options.from_height)
        yield "stopping it", Message.of("Closes the whole contract, with its current and scheduled versions.")
        for number, facts in enumerate(options.data, start=1):
            values = [f"{name} = {value!r}" for name, value in asdict(facts).items() if value]
            yield f"data set {number}", ", ".join(values)


class Automatic(Local):
    """Lets a data set's rules decide the requests of a new or barred member."""

    needs_admin = False

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        """The new or barred members whose requests were declined, although a rule had granted them on the ledger."""
        permits = {}
        for stop in shown.journal.stops():
            if stop.name.kind is not Kind.GRANT or stop.reason != declines.NOT_ADMITTED:
                continue
            basis = access.basis(shown.state, id_in(stop.name.subject))
            if basis is None or data_owner(basis.data) != shown.org:
                continue
            rule = rule_in_force(shown, basis.data)
            if rule is not None and not admits(shown.journal, rule, basis.data, basis.recipient):
                permits[basis.data, basis.recipient] = shown.automatic(basis.data, basis.recipient)
        return list(permits.values())


def _rule_rows(rule_set: rules.RuleSet, from_height: int) -> Iterator[Row]:
    if grants_nothing(rule_set):
        yield "effect", Message.of("It grants no request.")
    else:
        yield "effect", Message.of("It grants requests without a person.")
    yield "from height", str(from_height) if from_height else Message.of("the next block")
    yield "dates", ", ".join(f"{date.name} = {iso(date.time_ms)}" for date in rule_set.dates)
    for number, line in enumerate(rule_set.lines, start=1):
        # A line break ends a comment, so it must stay visible.
        condition = line.when.strip().replace("\n", " \N{RETURN SYMBOL} ")
        yield (
            f"line {number}",
            Message.of("{decision} when {condition}", decision=word(line.then.name.lower()), condition=condition),
        )
    yield "otherwise", word(rule_set.otherwise.then.name.lower())


def _is_superseded(state: Readable, permit: Permit) -> bool:
    """Whether a later version has begun, or has taken this one's place in the schedule."""
    schedule = rules.schedule_of(view(state, rules.NAME), permit.family)
    if schedule is None:
        return False
    number = decode(RuleOptions, permit.options).number
    remaining = [planned.number for planned in schedule.since(head(state).height)]
    return number < schedule.versions and number not in remaining


def _is_closing(call: rules.Deploy | rules.Upgrade) -> bool:
    if call.rules.data and rules.Outcome.ASK in call.rules.outcomes:
        return False  # It still sorts the requests for people, so it must not be listed as stopped.
    return isinstance(call, rules.Upgrade) and call.from_height == 0 and grants_nothing(call.rules)


def _versions(shown: Shown, call: rules.Deploy | rules.Upgrade) -> list[Name]:
    return family_names(shown.journal, Kind.RULE, f"{shown.org}/{call.rules.name}")


def _consent(shown: Shown, call: rules.Deploy | rules.Upgrade) -> Consent | None:
    if _is_closing(call):
        return None
    from_height = call.from_height if isinstance(call, rules.Upgrade) else 0
    messages = [*(line.words for line in call.rules.lines), call.rules.otherwise.words]
    reviews = list(rule_reviews(shown, call.rules))
    rows = [
        ("data", ", ".join(call.rules.data)),
        *((f"columns of {review.data}", review.columns_text) for review in reviews),
        *_rule_rows(call.rules, from_height),
        ("messages", " | ".join(filter(None, messages))),
    ]
    terms = tuple((label, text) for label, text in rows if text)
    findings = tuple(finding for review in reviews for finding in review.findings)
    return Consent("contract", Message.of("access contract {name}", name=call.rules.name), terms, findings)


def _deployed(after: Shown, id_: Digest, call: rules.Deploy | rules.Upgrade) -> Iterator[Entry]:
    contract = f"{after.org}/{call.rules.name}"
    (version,) = rules.history(view(after.state, rules.NAME), contract, 1)
    is_planned = isinstance(call, rules.Upgrade) and call.from_height != 0
    earlier = [rule for rule in after.journal.permits(Kind.RULE) if rule.family == contract]
    # The ledger numbers the versions, and could put the new one behind those that it is to replace.
    if not is_planned or any(decode(RuleOptions, rule.options).number >= version.number for rule in earlier):
        replaced = _versions(after, call)
    else:
        replaced = [rule.name for rule in earlier if _is_superseded(after.state, rule)]
    yield from new_stops(after.journal, replaced, "a new version has replaced it")
    permit = after.rule(version)
    if is_planned:
        permit = replace(permit, title=f"{permit.title}, scheduled for height {version.from_height:,}")
    yield permit
    yield from (review.entry(after.journal, permit.name) for review in rule_reviews(after, call.rules))


def _has_rules(journal: Journal) -> bool:
    return bool(journal.permits(Kind.RULE))


def _described_rules(after: Shown, id_: Digest, call: sharing.Register) -> Iterator[Entry]:
    """The rules of a data set, with the description of its new version."""
    data = f"{after.org}/{call.name}"
    for rule in after.journal.permits(Kind.RULE):
        if data in rule.data:
            options = decode(RuleOptions, rule.options)
            facts = list(options.data)
            facts[rule.data.index(data)] = data_facts(after.state, data)
            yield replace(rule, options=encode(replace(options, data=tuple(facts))))


def _open_rules(shown: Shown) -> list[Permit]:
    """The versions that grant anything, except those whose closing is in the next block at the latest."""
    # A pending closing is applied as part of the next block, and holds from the one after that.
    closing_height = head(shown.state).height + 2
    granting: list[Permit] = []
    for rule in shown.rules():
        if not grants_nothing(decode(rules.RuleSet, rule.terms)):
            granting.append(rule)
        elif decode(RuleOptions, rule.options).from_height <= closing_height:
            granting = [earlier for earlier in granting if earlier.family != rule.family]
    return granting
