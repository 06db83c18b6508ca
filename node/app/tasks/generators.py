"""Finds random generators that a program creates when it is imported.

Each worker process imports the program again, and Lepton can seed only the generators that an item creates.
"""

import ast
from collections.abc import Iterator

from node.base.sandbox.bundle import files_in

_CONSTRUCTORS = frozenset({"default_rng", "RandomState", "Random", "Generator"})


def generator_warnings(source: str) -> Iterator[str]:
    """A warning for each module-level generator in a program's source."""
    files = files_in(source)
    for name, text in files.items():
        for line in _generator_lines(text) if name.endswith(".py") else ():
            place = f"Line {line} of {name if len(files) > 1 else 'the program'}"
            yield (
                f"{place} creates a random generator at module level. With a seed, every worker process draws the "
                "same numbers, so items repeat each other. Without one, results cannot be verified. Create the "
                "generator inside `run`, without a seed: Lepton seeds each item."
            )


def _generator_lines(text: str) -> list[int]:
    try:
        module = ast.parse(text)
    except SyntaxError, ValueError, RecursionError:
        # Running the program reports it, with the line.
        return []
    own_classes = {node.name for node in module.body if isinstance(node, ast.ClassDef)}
    calls = (node for node in _run_at_import(module) if isinstance(node, ast.Call))
    return sorted({call.lineno for call in calls if _is_constructor(call.func, own_classes)})


def _run_at_import(module: ast.Module) -> Iterator[ast.AST]:
    pending: list[ast.AST] = [module]
    while pending:
        node = pending.pop()
        yield node
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            # Default values are evaluated at once.
            pending.append(node.args)
        elif not (isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'"):
            pending.extend(ast.iter_child_nodes(node))


def _is_constructor(function: ast.expr, own_classes: set[str]) -> bool:
    if isinstance(function, ast.Attribute):
        return function.attr in _CONSTRUCTORS
    return isinstance(function, ast.Name) and function.id in _CONSTRUCTORS - own_classes
