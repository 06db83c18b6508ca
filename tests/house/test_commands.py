"""What the manual promises exists: its commands with their options, the scripts and the pages that it names."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from typer.main import get_command

from node.cli.main import lepton

ROOT = Path(__file__).resolve().parents[2]
PAGES = [
    ROOT / "README.md",
    ROOT / "CHANGELOG.md",
    *sorted(ROOT.glob("docs/**/*.md")),
    *sorted(ROOT.glob("node/**/*.md")),
]
SHELL = re.compile(r"^```sh.*?\n(.*?)^```$", re.MULTILINE | re.DOTALL)
TYPED = re.compile(r"(?:^|[(\s])(scripts/spawn(?: .*)?|lepton .*)$")
SHELL_SYNTAX = re.compile(r' (?:<|>|\||&&) (?=[^"]*(?:"[^"]*"[^"]*)*$)|; done$')
"""Outside double quotes."""
ADVISED = re.compile(r"(?:[Rr]un|use|with|:) `?lepton ([a-z][a-z-]*)(?: ([a-z][a-z0-9-]*))?")
IN_TEXT = re.compile(r"`(lepton [^`]+)`")


def typed_lines(page: Path) -> list[str]:
    """Every `lepton …` in the page's blocks of shell, without what the shell does with it."""
    lines = [line for block in SHELL.findall(page.read_text()) for line in block.replace("\\\n", " ").splitlines()]
    found = [typed[1] for line in lines if (typed := TYPED.search(line.partition(" #")[0].rstrip()))]
    return [SHELL_SYNTAX.split(line)[0].replace("scripts/spawn", "lepton spawn") for line in found]


def parse(words: list[str]) -> None:
    """Parse as the command line does, and run nothing. Raises what the command line turns into a sentence."""
    command, above = get_command(lepton), None
    while True:
        context = command.make_context(command.name, words, parent=above)
        if not hasattr(command, "resolve_command"):
            return
        _, command, words = command.resolve_command(context, [*context._protected_args, *context.args])
        above = context


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_command_that_a_page_shows_is_one(page):
    wrong = []
    for line in typed_lines(page):
        try:
            parse(shlex.split(line)[1:])
        except Exception as error:
            wrong.append(f"{line}: {error}")

    assert wrong == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_command_that_a_text_names_exists(page):
    for named in IN_TEXT.findall(page.read_text()):
        command = get_command(lepton)
        words = re.sub(r"^lepton( --dir \S+)?", "", " ".join(named.split())).split()
        while words and hasattr(command, "get_command") and not words[0].startswith("-"):
            command = command.get_command(None, words.pop(0))
            assert command is not None, named
        options = {option for parameter in command.params for option in parameter.opts} | {"--help", "-h"}
        assert {word for word in words if word.startswith("--")} <= options, named


def test_every_command_that_a_message_advises_exists():
    root = get_command(lepton)
    advised = {named for path in ROOT.glob("node/**/*.py") for named in ADVISED.findall(path.read_text())}

    assert len(advised) > 50
    for first, second in advised:
        command = root.get_command(None, first)
        assert command is not None, first
        assert not (second and hasattr(command, "get_command")) or command.get_command(None, second), (first, second)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_inside_the_project_leads_somewhere(page):
    for target, _, heading in re.findall(r"\]\((?!https?:)([^)#]*)(#([^)]+))?\)", page.read_text()):
        found = (page.parent / target).resolve() if target else page
        assert found.exists(), target
        if heading:
            headings = re.findall(r"^#+ (.*)$", found.read_text(), re.MULTILINE)
            anchors = [re.sub(r"[^\w\- ]", "", one.lower()).replace(" ", "-") for one in headings]
            assert heading in anchors, f"{target}#{heading}"


def test_scripts_named_in_documents_exist_and_are_executable():
    named = set()
    for document in PAGES:
        named |= set(re.findall(r"\bscripts/([a-z]+)\b(?![/.])", document.read_text()))
    assert named >= {"spawn", "test"}
    for name in sorted(named - {"scenarios"}):
        path = ROOT / "scripts" / name
        assert path.is_file(), f"scripts/{name} is named in a document and does not exist"
        assert os.access(path, os.X_OK), f"scripts/{name} is not executable"


def test_no_file_names_a_machine_or_a_registry():
    words = ["/" + "work/", "/" + "root/", "py" + "pi.org", "/" + "tmp/env"]
    kept = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split("\n")
    assert len(kept) > 100
    for name in filter(lambda name: (ROOT / name).is_file(), kept):
        text = (ROOT / name).read_text(errors="ignore")
        assert not [word for word in words if word in text], name


def test_every_script_runs_in_the_projects_environment():
    scripts = [path for path in (ROOT / "scripts").iterdir() if path.is_file() and os.access(path, os.X_OK)]
    assert len(scripts) >= 6
    enters = re.compile(r"^\s*environment\.enter\((tools=False)?\)$", re.MULTILINE)
    outside = [path.name for path in scripts if not enters.search(path.read_text())]
    assert outside == []
