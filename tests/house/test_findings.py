"""Every warning is a declared finding, and every declared finding can be emitted. See docs/internals/messages.md."""

import ast
import re
from collections import Counter

from node.base.findings.catalog import DECLARATIONS, TOPICS
from node.base.findings.declaration import Outcome
from tests.tools.message_templates import SOURCE, fields_in, templates

DECLARED = [declaration for declared in TOPICS.values() for declaration in declared]
MAY_WARN = {"base/messages.py", "api/session.py", "api/simulation/client.py"}
"""They make the label, or pass findings on to Python's warnings."""


def sources():
    for path in SOURCE.rglob("*.py"):
        file = path.relative_to(SOURCE).as_posix()
        if not file.startswith("base/findings/"):
            yield file, path.read_text()


def test_each_code_is_declared_once_with_a_summary():
    counts = Counter(declaration.code for declaration in DECLARED)

    assert [code for code, count in counts.items() if count > 1] == []
    assert [one.code for one in DECLARED if not re.fullmatch("[a-z0-9]+(-[a-z0-9]+)*", one.code)] == []
    assert [one.code for one in DECLARED if not one.summary.endswith(".")] == []


def test_each_declared_code_is_used():
    used = set()
    for _, source in sources():
        used.update(re.findall(r'"([a-z0-9-]+)"', source))

    assert sorted(DECLARATIONS.keys() - used) == []


def test_a_finding_is_made_from_its_declaration_only():
    made = [template for template in templates() if template.constructor == "Message.finding"]
    bypassing = [template for template in templates() if template.constructor == "Message.note"]

    assert [template.code for template in made if template.code and template.code not in DECLARATIONS] == []
    assert [template.code for template in bypassing if template.code in DECLARATIONS] == []


def test_a_finding_has_the_field_by_which_it_is_accepted():
    for template in templates():
        declaration = DECLARATIONS.get(template.code)
        if declaration is not None and declaration.outcome is Outcome.STOPS and declaration.subject:
            assert declaration.subject in fields_in(template.text), template


def test_nothing_else_emits_a_warning():
    faults = []
    for file, source in sources():
        if file in MAY_WARN or not re.search(r'WARNING:|warnings\.warn|kind="warning"', source):
            continue
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Constant) and "WARNING:" in str(node.value):
                faults.append(f"{file}:{node.lineno}")
            if isinstance(node, ast.Call) and re.match(
                r"warnings\.warn\(|Message\(.*kind='warning'", ast.unparse(node)
            ):
                faults.append(f"{file}:{node.lineno}")

    assert faults == [], "Declare a code in node/base/findings, and use Message.finding."
