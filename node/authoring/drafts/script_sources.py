"""Finds the modules and packages that a training script needs."""

import ast
import sys
from collections.abc import Collection, Iterator, Mapping
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Final

from node.programs.bundle import read_text

_ALWAYS_INSTALLED: Final = ("lepton", "node", "numpy", "torch")


def script_sources(script: Path, loaded: Collection[Path]) -> dict[str, str]:
    """The script and its own modules, by their paths in its folder. Other files there may be private.

    `loaded` are the files of the modules that it had imported when its loop began. Raises `BundleError`.
    """
    folder, sources = script.parent, dict[str, str]()
    pending = [script, *(path for path in loaded if _is_own(path, folder))]
    while pending:
        path = pending.pop()
        if (name := path.relative_to(folder).as_posix()) not in sources:
            sources[name] = read_text(path)
            # A function may import a module only when it is called.
            for module in _imports(name, sources[name]):
                for length in range(1, len(module) + 1):
                    base = folder.joinpath(*module[:length])
                    pending += [one for one in (base.with_suffix(".py"), base / "__init__.py") if _is_own(one, folder)]
    return dict(sorted(sources.items()))


def requirements_of(sources: Mapping[str, str], loaded: Collection[Path]) -> list[str]:
    """The installed distributions that the sources import, and that the script had loaded when its loop began."""
    own = {name.removesuffix(".py").partition("/")[0] for name in sources}
    used = {path.parent.name if path.stem == "__init__" else path.name.partition(".")[0] for path in loaded}
    imported = {module[0] for name, text in sources.items() for module in _imports(name, text)}
    distributions = packages_distributions()
    names = (imported & used) - own - {*_ALWAYS_INSTALLED, *sys.stdlib_module_names}
    # Several distributions share a namespace package.
    return sorted({distributions[name][0] for name in names if len(set(distributions.get(name, ()))) == 1})


def _is_own(path: Path, folder: Path) -> bool:
    """Whether a module is the user's. The folder may also hold a virtual environment, or a checkout of Lepton."""
    if path.suffix != ".py" or not path.is_relative_to(folder) or not path.is_file():
        return False
    parts = path.relative_to(folder).parts
    return "site-packages" not in parts and parts[0] not in ("lepton", "node") and not _is_python(path, folder)


def _is_python(path: Path, folder: Path) -> bool:
    return path.is_relative_to(sys.base_prefix) and not folder.is_relative_to(sys.base_prefix)


def _imports(name: str, text: str) -> Iterator[list[str]]:
    """The dotted names that a file imports, each as a list of parts."""
    try:
        tree = ast.parse(text)
    except (SyntaxError, ValueError, RecursionError):
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name.split(".") for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            package = name.split("/")[: -node.level] if node.level else []
            module = [*package, *(node.module.split(".") if node.module else ())]
            yield from ([*module, alias.name] for alias in node.names)
