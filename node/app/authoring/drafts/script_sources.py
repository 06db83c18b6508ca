"""Finds the modules, configs and packages that a training script needs."""

import ast
import os
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from node.app.authoring.files.program_table import expand_files
from node.base.sandbox.bundle import read_text
from node.base.sandbox.requirements import OWN_PACKAGES, Packages
from node.learning.script.environment import ScriptError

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


def has_code(path: Path) -> bool:
    """Whether a path given with --file is or contains Python code, which must go into the reviewed program."""
    return path.exists() and (path.suffix == ".py" or (path.is_dir() and any(path.rglob("*.py"))))


def opened_code(script: Path, arguments: Sequence[str], given: Iterable[Path], data: Path) -> dict[str, Path]:
    """The code that the script may open rather than import, as with `exec`, by its path in the job.

    It is what `given` contains, and the Python files in the script's folder that an argument or a string in the script
    names. Raises `ExplainedError`, `OSError`.
    """
    folder = script.parent
    named = [folder / text for source in script_sources(script, ()).values() for text in _strings(source)]
    named += [Path(text) for word in arguments for text in (word, word.partition("=")[2])]
    paths = [Path(os.path.realpath(path)) for path in named if path.suffix == ".py" and os.path.isfile(path)]
    code = {path.relative_to(folder).as_posix(): path for path in paths if _is_own(path, folder) and path != script}
    for path in (path.parent.resolve() / path.name for path in map(Path, map(os.path.abspath, given))):
        if data.is_relative_to(path.resolve()):
            raise ScriptError(f"--file {path} would send your data, {data}, to every participant")
        root = folder if path.is_relative_to(folder) else path.parent
        try:
            names = list(expand_files(root, path.relative_to(root).as_posix()))
        except ValueError as error:
            raise ScriptError(f"cannot share {path}: {error}") from error
        code |= {name: root / name for name in names if "__pycache__" not in name}
    return code


def read_by_script(script: Path, sources: Mapping[str, str], read: Iterable[Path]) -> tuple[list[str], list[str]]:
    """Divide the script's own files among those that it has read into Hydra's configs and others, by relative path.

    Configs may also be in a folder next to the script's that it names, such as `../configs`.
    """
    folder = script.parent
    texts = {os.path.normpath(text) for source in sources.values() for text in _strings(source)}
    siblings = [folder.parent / text[3:] for text in texts if text.startswith("../") and ".." not in text[3:]]
    uses_hydra = any(module[0] == "hydra" for name, text in sources.items() for module in _imports(name, text))
    configs, others = list[str](), list[str]()
    for path in sorted(read):
        is_own = _is_inside(path, folder) or any(_is_inside(path, sibling) for sibling in siblings)
        if is_own and path.suffix != ".pyc" and (name := os.path.relpath(path, folder)) not in sources:
            (configs if uses_hydra and path.suffix in (".yaml", ".yml") else others).append(name)
    return configs, others


def requirements_of(
    sources: Mapping[str, str], loaded: Collection[Path], packages: Packages = OWN_PACKAGES
) -> list[str]:
    """The installed distributions that the sources import, and that the script had loaded when its loop began."""
    own = {name.removesuffix(".py").partition("/")[0] for name in sources}
    used = {path.parent.name if path.stem == "__init__" else path.name.partition(".")[0] for path in loaded}
    imported = {module[0] for name, text in sources.items() for module in _imports(name, text)}
    names = (imported & used) - own - {*_ALWAYS_INSTALLED, *sys.stdlib_module_names}
    distributions = packages.providers() if names else {}
    # Several distributions share a namespace package.
    return sorted({distributions[name][0] for name in names if len(set(distributions.get(name, ()))) == 1})


def _is_own(path: Path, folder: Path) -> bool:
    return path.suffix == ".py" and _is_inside(path, folder)


def _is_inside(path: Path, folder: Path) -> bool:
    """Whether a file is the user's. The folder may also hold a virtual environment, or a checkout of Lepton."""
    # Thousands of modules pass through here, and `Path.parents` is slow.
    if not str(path).startswith(os.path.join(folder, "")) or not path.is_file():
        return False
    parts = path.relative_to(folder).parts
    return "site-packages" not in parts and parts[0] not in ("lepton", "node") and not _is_python(path, folder)


def _is_python(path: Path, folder: Path) -> bool:
    return path.is_relative_to(sys.base_prefix) and not folder.is_relative_to(sys.base_prefix)


def _nodes(text: str) -> Iterator[ast.AST]:
    try:
        return ast.walk(ast.parse(text))
    except SyntaxError, ValueError, RecursionError:
        return iter(())


def _strings(text: str) -> list[str]:
    """The string literals in a source."""
    return [node.value for node in _nodes(text) if isinstance(node, ast.Constant) and isinstance(node.value, str)]


def _imports(name: str, text: str) -> Iterator[list[str]]:
    """The dotted names that a file imports, each as a list of parts."""
    for node in _nodes(text):
        if isinstance(node, ast.Import):
            yield from (alias.name.split(".") for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            package = name.split("/")[: -node.level] if node.level else []
            module = [*package, *(node.module.split(".") if node.module else ())]
            yield from ([*module, alias.name] for alias in node.names)
