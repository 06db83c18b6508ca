"""Removing or weakening any one check of the gate, its policy or the journal fails one of their tests."""

import pytest

from node.core.permits import egress, gate, journal
from tests.tools.mutation import mutants
from tests.unit.core.permits import test_egress, test_gate, test_journal

pytestmark = pytest.mark.tier("ci")

MODULES = (test_egress, test_gate, test_journal)
CASES = [case for module in MODULES for name, case in vars(module).items() if name[:5] == "test_"]
EQUIVALENT = {
    "_permit_of: assert permit is not None, '`why_ended` has found it' -> pass",
    "apply: assert_never(entry) -> pass",
    "_lowered: permit.limit <= limit -> permit.limit < limit",
}
"""These change no behaviour: two assertions for the type checker, and lowering a limit to itself."""


def all_cases_pass():
    try:
        for case in CASES:
            case()
    except Exception, pytest.fail.Exception:
        return False
    return True


def test_every_mutant_fails_a_case():
    survivors = set()

    for mutant in (*mutants(egress), *mutants(gate), *mutants(journal)):
        with mutant.applied():
            if all_cases_pass():
                survivors.add(mutant.name)

    assert all_cases_pass()
    assert survivors == EQUIVALENT
