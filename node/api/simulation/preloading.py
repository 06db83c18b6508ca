"""Imports once, before the forks, what every site would import: the worker, and the user's large libraries."""

import ast
import os
import random
from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib import import_module
from itertools import takewhile
from typing import Final

from node.api.simulation.processes import forks, random_state
from node.base.collector import permanent_imports
from node.learning.adapter.results import OFFLINE_ENVIRONMENT
from node.learning.spec.families import FLOWER, Family
from node.learning.worker.messages import parse_request

_LIBRARIES: Final = frozenset(
    ("torch", "torchvision", "torchmetrics", "lightning", "pytorch_lightning", "transformers", "peft")
) | {"sklearn", "scipy", "pandas", "monai"}
"""Slow to import, and safe to import before a fork."""


def preload(family: Family, sources: Mapping[str, str], entry: str) -> None:
    """`sources` are the user's modules by path, and `entry` is the one that runs first."""
    if family.owns_loop:
        os.environ.update(OFFLINE_ENVIRONMENT)
    if not forks():
        return
    with permanent_imports():
        import_module("node.learning.worker.process")
        parse_request({"do": "load"})  # builds its validator
        import_module(f"node.learning.backends.{family.backend}")
        if not family.runs_program:
            return
        # The first optimizer imports Dynamo, which takes as long as torch.
        for name in ("torch._dynamo", "node.learning.script.runner", "node.learning.script.loop"):
            import_module(name)
        from node.learning.program.seeding import seed_everything

        seed_everything(0)
        # The site reports a mistake in the user's code, with its traceback.
        with suppress(Exception):
            if family is FLOWER:
                import_module("flwr")
            for statement in takewhile(_is_declaration, _statements(dict(sources), entry)):
                roots = {module.partition(".")[0] for module in _modules(statement)}
                if roots and roots <= _LIBRARIES and not any(f"{root}.py" in sources for root in roots):
                    exec(compile(ast.Module([statement], []), entry, "exec"), {})
        random_state[:] = [random.getstate()]


def _statements(unread: dict[str, str], name: str) -> Iterator[ast.stmt]:
    """A module's top-level statements in the order in which they run, with those of the user's modules."""
    for statement in ast.parse(unread.pop(name, "")).body:
        for module in _modules(statement):
            parts = module.split(".")
            for path in ("/".join(parts[:length]) for length in range(1, len(parts) + 1)):
                yield from _statements(unread, f"{path}/__init__.py")
                yield from _statements(unread, f"{path}.py")
        yield statement


def _modules(statement: ast.stmt) -> list[str]:
    match statement:
        case ast.Import(names=names):
            return [alias.name for alias in names]
        case ast.ImportFrom(module=str(module), names=names, level=0):
            return [f"{module}.{alias.name}" for alias in names]
    return []


def _is_declaration(statement: ast.stmt) -> bool:
    """Any other statement may set a variable that a library reads on import, or use a random generator."""
    match statement:
        case ast.Import() | ast.ImportFrom() | ast.FunctionDef() | ast.ClassDef() | ast.Expr(value=ast.Constant()):
            return True
        case ast.Assign(targets=[ast.Name()]):
            return not any(isinstance(node, ast.Call) for node in ast.walk(statement))
    return False
