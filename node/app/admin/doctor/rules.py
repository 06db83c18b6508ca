"""Checks this member's deployed access rules as `lepton contract check` would."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import RuleMistake, Snapshot
from node.app.authoring.files.rules.mistakes import UNKNOWN_MEMBER, mistakes_in
from node.app.consent.lifecycle.rule_preview import known_members, known_texts
from node.base.messages import Message
from node.base.types import Height, OrgId
from node.ledger.contracts import rules
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import head


def probe_rules(state: Readable, org: OrgId) -> Iterator[RuleMistake]:
    """The mistakes in the versions that decide the next block's requests, and in the scheduled ones."""
    for version in rules.current_versions(view(state, rules.NAME), org, Height(head(state).height + 1)):
        title = f"contract {version.rules.name}, version {version.number}"
        try:
            rules.compile_rules(version.rules)
        except rules.BrokenRules as broken:
            yield RuleMistake(broken.code, f"{title} refuses every request. {broken.reason}")
            continue
        known = known_texts(state, org, version.rules)
        for number, mistake in mistakes_in(version.rules, known_members(state), known):
            where = f"{title}, rule {number}" if number else title
            yield RuleMistake(mistake.code, f"{where}: {mistake.words}")


def mistaken_rules(snapshot: Snapshot) -> Iterator[Finding]:
    """They still decide as written, so they may have granted what they were meant to refuse."""
    advice = Message.of(
        "correct the file and run: {lepton contract upgrade} FILE; to see what it has granted: {lepton data list}"
    )
    for mistake in () if snapshot.ledger is None else snapshot.ledger.rule_mistakes:
        if mistake.code == UNKNOWN_MEMBER:
            yield Finding("rules", Severity.WARNING, mistake.message, "unless that member has yet to join, " + advice)
        else:
            yield Finding("rules", Severity.PROBLEM, mistake.message, advice)
