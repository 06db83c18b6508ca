"""Reads facts from a Flower app's Python files without running them."""

import ast
import os
from collections.abc import Iterator, Mapping
from pathlib import Path


def written_keys(folder: Path) -> set[str]:
    """The strings that the app uses as keys when it fills a dict. The names of its metrics are among them."""
    keys: list[ast.expr | None] = []
    for parent, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name.isidentifier() and not Path(parent, name, "pyvenv.cfg").exists()]
        for file in (Path(parent, name) for name in names if name.endswith(".py")):
            for node in _nodes(file.read_bytes() if file.is_file() else ""):
                if isinstance(node, ast.Dict):
                    keys += node.keys
                elif isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store):
                    keys.append(node.slice)
                elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "dict":
                    keys += [ast.Constant(keyword.arg) for keyword in node.keywords]
    return {key.value for key in keys if isinstance(key, ast.Constant) and isinstance(key.value, str)}


def imported_packages(sources: Mapping[str, str], *modules: str) -> set[str]:
    """The top-level packages outside the app that these modules import, directly or through the app's other files."""
    files = {_module_of(path): path for path in sources if path.endswith(".py")}
    own = {module.partition(".")[0] for module in files}
    pending, seen = list(modules or files), set()
    while pending:
        if (module := pending.pop()) and module not in seen:
            seen.add(module)
            pending.append(module.rpartition(".")[0])
            if module in files:
                pending += _imports(sources[files[module]], files[module].split("/")[:-1])
    return {module for module in seen if "." not in module} - own


def _module_of(path: str) -> str:
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _imports(source: str, package: list[str]) -> Iterator[str]:
    for node in _nodes(source):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else []
            yield from (".".join(filter(None, [*base, node.module, alias.name])) for alias in node.names)


def _nodes(source: str | bytes) -> Iterator[ast.AST]:
    try:
        return ast.walk(ast.parse(source))
    except SyntaxError, ValueError:
        return iter(())
