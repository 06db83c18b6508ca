"""No modules import each other in a cycle. Imports inside functions and under `TYPE_CHECKING` count too."""

import ast
from collections.abc import Container, Iterator
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def imported_modules(source: bytes, package: str, modules: Container[str]) -> Iterator[str]:
    """The modules that a file of `package` names in its import statements, wherever those are."""
    for statement in ast.walk(ast.parse(source)):
        if isinstance(statement, ast.Import):
            yield from (alias.name for alias in statement.names)
        elif isinstance(statement, ast.ImportFrom):
            parent = resolve_name("." * statement.level + (statement.module or ""), package)
            for alias in statement.names:
                submodule = f"{parent}.{alias.name}"
                yield submodule if submodule in modules else parent


def import_graph(root: Path, *packages: str) -> dict[str, list[str]]:
    """What each module of these packages imports."""
    files = sorted(path.relative_to(root) for package in packages for path in (root / package).rglob("*.py"))
    modules = {".".join(file.with_suffix("").parts).removesuffix(".__init__"): file for file in files}
    graph = {}
    for module, file in modules.items():
        source = (root / file).read_bytes()
        graph[module] = list(imported_modules(source, ".".join(file.parent.parts), modules))
    return graph


def find_cycle(graph: dict[str, list[str]]) -> list[str]:
    """Modules of which each imports the next, ending with the first; empty if there is no cycle."""
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        _message, cycle = error.args
        return list(reversed(cycle))
    return []


def test_modules_have_no_import_cycle():
    cycle = find_cycle(import_graph(ROOT, "lepton", "node"))

    assert not cycle, f"import cycle: {' -> '.join(cycle)}; move what they share to a module that imports none of them"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import app.a", "app.a app.b app.c app.a"),
        ("from app import a", "app.a app.b app.c app.a"),
        ("from .a import name", "app.a app.b app.c app.a"),
        ("def lazy():\n    from app.a import name", "app.a app.b app.c app.a"),
        ("if TYPE_CHECKING:\n    from app.a import name", "app.a app.b app.c app.a"),
        ("from app import name", "app app.a app.b app.c app"),
        ("from app import leaf", ""),
    ],
)
def test_every_form_of_import_is_followed(tmp_path, source, expected):
    sources = {"__init__": "from .a import name", "a": "import app.b", "b": "import app.c", "c": source, "leaf": ""}
    (tmp_path / "app").mkdir()
    for name, text in sources.items():
        (tmp_path / "app" / f"{name}.py").write_text(text)

    cycle = find_cycle(import_graph(tmp_path, "app"))

    assert cycle == expected.split()
