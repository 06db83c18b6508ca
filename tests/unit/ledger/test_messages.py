"""The table of user-facing messages matches the refusals in the contracts."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

import node.ledger
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.messages import MESSAGES, refusal_message
from node.ledger.messages.unchanged import UNCHANGED

LEDGER = Path(node.ledger.__file__).parent
FIELD = re.compile(r"{(\w+)}")
ENTRIES = [
    (contract, code, template, message)
    for contract, codes in MESSAGES.items()
    for code, messages in codes.items()
    for template, message in messages.items()
]
BORROWED = {"access": ["contracts/contract.py"], "membership": ["cards.py"], "replicas": ["contracts/sharing.py"]}
"""Other modules whose refusals a contract passes on."""


def text_of(expression):
    """A string literal with `{}` for each value; None for any other expression."""
    if isinstance(expression, ast.JoinedStr):
        return "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in expression.values)
    return expression.value if isinstance(expression, ast.Constant) and isinstance(expression.value, str) else None


@cache
def refusals_of(contract):
    """The contract's (code, reason) pairs. The code is None for a reason that is assigned or returned on its own."""
    package = LEDGER / "contracts" / contract
    files = list(package.glob("*.py")) if package.is_dir() else [package.with_suffix(".py")]
    refusals = set()
    for file in [*files, *(LEDGER / name for name in BORROWED.get(contract, ()))]:
        for item in ast.walk(ast.parse(file.read_text())):
            if isinstance(item, ast.Assign | ast.Return):
                refusals.add((None, text_of(item.value)))
            elif isinstance(item, ast.Call | ast.Tuple):
                parts = item.args if isinstance(item, ast.Call) else item.elts
                if len(parts) > 1 and text_of(parts[0]):
                    refusals.add((text_of(parts[0]), text_of(parts[-1])))
    return refusals


def is_refusal(contract, code, reason):
    refusals = refusals_of(contract)
    if code == "not-usable":
        # This code wraps the reasons of `access.why_not_usable`.
        return (code, "{}: {}") in refusals and any(reason == text for _, text in refusals_of("access"))
    if code.startswith("agreement-"):
        # `access.refusal_of_agreement` adds the prefix.
        return (code.removeprefix("agreement-"), reason) in refusals_of("agreements")
    return not refusals.isdisjoint({(code, reason), (code, f"{{}}: {reason}"), (None, reason)})


def test_every_entry_is_a_refusal_of_its_contract():
    assert set(MESSAGES) <= set(CONTRACTS)
    stale = [entry[:3] for entry in ENTRIES if not is_refusal(entry[0], entry[1], FIELD.sub("{}", entry[2]))]
    assert stale == []


def test_every_reason_finds_its_own_message_and_keeps_its_values():
    for contract, code, template, message in ENTRIES:
        values = {name: f"<{name}>" for name in FIELD.findall(template)}
        assert set(FIELD.findall(message)) == set(values), template
        assert refusal_message(contract, code, template.format_map(values)) == message.format_map(values)


def test_every_unchanged_reason_begins_like_one_in_a_contract():
    reasons = [FIELD.sub("{}", reason or "") for contract in CONTRACTS for _, reason in refusals_of(contract)]
    # A contract may build the end of a reason elsewhere.
    beginnings = tuple(reason.rstrip("{} ") for reason in reasons if len(reason) > 20)

    assert [text for text in UNCHANGED if not FIELD.sub("{}", text).startswith(beginnings)] == []


def test_the_reasons_of_one_code_stay_distinct():
    assert len({(contract, code, message) for contract, code, _, message in ENTRIES}) == len(ENTRIES)


def test_the_data_set_and_values_with_special_characters_are_kept():
    reason = "ada/x: It was granted for the purpose a/b: {0}, and the job is for another: c. d."
    assert refusal_message("training", "purpose-outside", reason) == (
        "ada/x: Access was granted for the purpose 'a/b: {0}', but the job's purpose is 'c. d'."
    )


@pytest.mark.parametrize(
    ("contract", "code", "reason"),
    [
        ("access", "ok", ""),
        ("unknown", "unknown-contract", "There is no contract of this name."),
        ("access", "not-owner", "Only the owner of the data set seals its keys."),
        ("access", "error-by-rule", "You are no party of this agreement."),
    ],
)
def test_other_reasons_are_unchanged(contract, code, reason):
    assert refusal_message(contract, code, reason) == reason
