"""The text of a contract, from which the dashboard's editor starts."""

from dataclasses import replace

import pytest

from node.app.authoring.files.rules.rulesfile import read_rules
from node.app.authoring.files.rules.templates import TEMPLATES, template_text
from node.app.daemon.queries.contracts import rules_to_json
from node.ledger.contracts.rules import Date, Line, Outcome
from node.web.contract_text import contract_text
from node.web.staging import staged_text


@pytest.mark.parametrize("template", TEMPLATES)
def test_the_text_of_a_deployed_version_has_the_same_rules(template):
    with staged_text("contract.toml", template_text(template)) as file:
        rules = read_rules(file).rules
    awkward = Line('purpose == "it\'s 风险" // \\ note\n|| false', Outcome.REFUSE, 'Say "no" \\ 🙂')
    rules = replace(rules, lines=(*rules.lines, awkward), dates=(*rules.dates, Date("zero_hour", 1_900_000_000_123)))

    text = contract_text({**rules_to_json(rules), "data": [f"north/{name}" for name in rules.data]})

    with staged_text("contract.toml", text) as file:
        assert read_rules(file).rules == rules
