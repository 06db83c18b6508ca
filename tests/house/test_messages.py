"""Messages mark their options and commands, so that each client can show its own. See docs/internals/messages.md."""

import ast
import re

import pytest

from node.cli.lazy_commands import COMMANDS
from node.cli.suggestions import WITHOUT_MEMBER
from tests.tools.message_templates import SOURCE

STUDY_CODE = re.compile(
    r"analytics/(?!linkage/)|api/(stud|stats|local_stats|quer|spending)|app/daemon/(studies/|data_choice)"
    r"|app/folder/study_choices|app/authoring/files/studyfile"
)
"""Here, options must be marked too. Commands must be marked everywhere."""

# Each entry is the start of `path:name`, where the name is that of a function or a constant.
FROZEN = (
    "ledger/",
    "app/documents/",
    "core/permits/gate.py",
    "engine/tasks/reasons.py",
    "engine/tasks/capacity.py",
    "app/text/study_text.py:CONSENT_REFUSALS",
    "app/daemon/studies/agent.py:DATA_UNUSABLE",
    "analytics/reports/",
    "analytics/sums/vetoes.py",
    "analytics/spec/families/",
    "analytics/queries/rules.py:restriction",
    "analytics/queries/validate.py:_MORE_ROWS",
    "analytics/queries/regression/cells.py",
    "analytics/queries/regression/counts.py:_check_levels",
    "analytics/queries/regression/cox.py:_fit",
    "analytics/queries/regression/domain.py",
    "analytics/queries/regression/propensity.py:describe",
    "analytics/queries/regression/veto_messages.py",
)
"""Receipts, reports and the states of queries are plain text. So are `Blocked` and `explain_veto`."""
NOT_MESSAGES = (
    "analytics/data/amending.py:amend",
    "analytics/data/cohort_choice.py:_amendment",
    "app/text/query_text.py",
    "app/tasks/allowlist.py:DISCARD_NOTE",
    "app/authoring/drafts/templates.py",
    "app/authoring/files/studyfile.py:_TERMS",
    "app/authoring/files/studyfile.py:_ROW_UNIT",
    "app/authoring/files/studyfile.py:_FREE_COHORTS",
    "base/findings/",
    "learning/script/session.py:_ENDINGS",
    "learning/spec/families.py",
    "app/practice/",
    "cli/local/practice.py",
    "edge/storage/identity.py:_CARD_FORMAT",
    "learning/script/environment.py",
    "web/attention.py",
    "web/guard.py",
    "web/notifications/",
)
"""Parts of command lines, file contents, logs, pages, and texts that are not about the reader's member."""
SKIPPED_CALLS = (
    "Blocked",
    "Message.option",
    "option",
    "by_column",
    "typer.Option",
    "typer.Argument",
    "typer.Typer",
    "lazy_group",
)

NAMES = "|".join(name for name in COMMANDS if name not in WITHOUT_MEMBER)
COMMAND = re.compile(rf"(?<![\w./{{-])lepton (?:--dir|{NAMES})\b")
"""Only `node.cli.suggestions` adds --dir."""
# A marked --data means the data of an approval, which a remote user names with --dataset.
OPTION = re.compile(r"(?<![\w{-])--(?!data\b)[a-z][a-z-]*")
COMMAND_LINE = re.compile(r"lepton [a-z].*?(?:`|[.,;] |$)")
"""The options in it belong to that command, and not to the reader's call."""
ERROR = re.compile(r"error|describe_errors\(error\)")


def literals(node, name=""):
    """The strings and f-strings that may be messages, each with the name of its function or constant."""
    match node:
        case ast.Expr(value=ast.Constant()) | ast.FunctionDef(name="explain_veto"):
            return
        case ast.Call() if ast.unparse(node.func) in SKIPPED_CALLS:
            return
        case ast.Constant(value=str()) | ast.JoinedStr():
            yield name, node
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            name = node.name
        case ast.Assign(targets=[ast.Name(id=target)]) | ast.AnnAssign(target=ast.Name(id=target)):
            name = name or target
    for child in ast.iter_child_nodes(node):
        yield from literals(child, name)


def unmarked(literal, *, is_study_code):
    parts = getattr(literal, "values", [literal])
    text = "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in parts)
    faults = COMMAND.findall(text)
    if is_study_code:
        faults += OPTION.findall(COMMAND_LINE.sub("", text))
        values = [ast.unparse(part.value) for part in parts if isinstance(part, ast.FormattedValue)]
        faults += filter(ERROR.fullmatch, values)
    return faults


def faults_in(file, tree):
    for name, literal in literals(tree):
        if not f"{file}:{name}".startswith(FROZEN + NOT_MESSAGES):
            for fault in unmarked(literal, is_study_code=STUDY_CODE.match(file)):
                yield literal, fault


def test_messages_mark_their_options_and_commands():
    faults = []
    for path in SOURCE.rglob("*.py"):
        file = path.relative_to(SOURCE).as_posix()
        source = path.read_text()
        if STUDY_CODE.match(file) or "lepton " in source:
            faults += [f"{file}:{literal.lineno}: {fault}" for literal, fault in faults_in(file, ast.parse(source))]

    assert faults == [], "Use Message.of, with {--option}, {lepton command}, {lepton command elsewhere} or a field."


@pytest.mark.parametrize(
    ("source", "faults"),
    [
        ('Error(f"{name}: pass --by")', ["--by"]),
        ('Error("run: lepton study amend --k 3")', ["lepton study"]),
        ('Error("ask them to run lepton doctor")', ["lepton doctor"]),
        ('Error(f"run: lepton --dir {root} run")', ["lepton --dir", "--dir"]),
        ('Message.of("ask them to run {lepton doctor elsewhere}")', []),
        ('Error(f"invalid: {error}")', ["error"]),
        ('Message.of("Run {lepton study amend} --k 3. Or pass --by")', ["--by"]),
        ('Message.of("pass {--by}, or run: {lepton data extract} --to FOLDER")', []),
    ],
)
def test_the_check_finds_unmarked_text(source, faults):
    assert [fault for _, fault in faults_in("api/stats.py", ast.parse(source))] == faults
