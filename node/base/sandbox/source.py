"""Imports a program from its source and describes its errors. Use it only in a child process meant for programs.

The files are written to a temporary folder on `sys.path`, because dataclasses, pickle, TorchScript and multiprocessing
all look up a module by its name or its file.
"""

import importlib
import os
import sys
import tempfile
import traceback
import types
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final

from node.base.sandbox.bundle import SINGLE_FILE, files_in
from node.base.sandbox.requirements import require_installed
from node.base.sandbox.serving import exceeded_limit_mib
from node.base.sandbox.start_method import fork_by_default

PACKAGE: Final = "program"
"""The module name of a single file, or of a folder whose entry module is `__init__.py`."""
TOP_LEVEL: Final = "the file"
"""What `why_it_failed` takes as the function if the import itself failed."""


class _Unpacked:
    """A program's files on `sys.path`."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.files = files_in(source)
        self.entry = next(iter(self.files))
        self._temporary = tempfile.TemporaryDirectory(prefix="lepton-program-")
        self.folder = Path(self._temporary.name, PACKAGE)
        for name, text in self.files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            # With a byte order mark, Python refuses to read a file in any other encoding than the reviewer did.
            # Files that declare none get no mark, because `exec(open(file).read())` would fail on it.
            may_declare = name.endswith(".py") and any("coding" in line for line in text.split("\n", 2)[:2])
            (self.folder / name).write_text(text, "utf-8-sig" if may_declare else "utf-8")
        self._paths = [str(self.folder), self._temporary.name]
        sys.path[:0] = self._paths
        importlib.invalidate_caches()
        names = (name.removesuffix(".py").partition("/")[0] for name in self.files if name.endswith(".py"))
        self._top_level = {PACKAGE, *names}

    def modules(self) -> dict[str, types.ModuleType]:
        named = {name: module for name, module in sys.modules.copy().items() if name.split(".")[0] in self._top_level}
        return {name: module for name, module in named.items() if self._contains(module)}

    def _contains(self, module: types.ModuleType) -> bool:
        # A folder without __init__.py has no file.
        file = getattr(module, "__file__", None)
        return file is None or Path(file).is_relative_to(self.folder)

    def remove(self) -> None:
        sys.path[:] = [path for path in sys.path if path not in self._paths]
        self._temporary.cleanup()


_current: list[_Unpacked] = []
"""At most one, because module names are global."""


def run_source(source: str) -> types.ModuleType:
    """Import the program afresh, in place of any earlier one, and return its entry module. Its exceptions propagate."""
    fork_by_default()
    for name in program_modules():
        del sys.modules[name]
    if _current and _current[0].source != source:
        _current.pop().remove()
    if not _current:
        require_installed(source)
        _current.append(_Unpacked(source))
    entry = _current[0].entry
    name, path = PACKAGE if entry == "__init__.py" else entry.removesuffix(".py"), _current[0].folder / entry
    spec = spec_from_file_location(name, path)
    assert spec is not None, "the entry is a .py file"
    module = sys.modules[name] = module_from_spec(spec)
    exec(compile(_current[0].files[entry], path, "exec"), vars(module))
    return module


def program_modules() -> dict[str, types.ModuleType]:
    """The current program's own modules that have been imported, by name."""
    return _current[0].modules() if _current else {}


def program_folder() -> Path | None:
    """Where the current program's files are."""
    return _current[0].folder if _current else None


def why_it_failed(function: str, error: BaseException) -> str:
    """An error message for the program's author, with the function and the line number."""
    places = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    if isinstance(error, SyntaxError) and error.filename:
        places.append((error.filename, error.lineno))
    names = {str(one.folder / name): name for one in _current for name in one.files}
    entry = _current[0].entry if _current else SINGLE_FILE
    own = [(names[file], line) for file, line in places if file in names]
    lines = [line for name, line in own if name == entry]
    location = f", line {lines[-1]}" if lines else ""
    module = f" ({own[-1][0]}, line {own[-1][1]})" if own and own[-1][0] != entry else ""
    # A syntax error's text repeats its location.
    text = error.msg if isinstance(error, SyntaxError) and error.filename in names else error
    place = entry if function == TOP_LEVEL and len(names) > 1 else function
    return f"The program failed in {place}{location}: {type(error).__name__}: {text}{module}".rstrip() + _advice(error)


def _advice(error: BaseException) -> str:
    """The cause and fix of an error that the program's author would not get outside Lepton."""
    if (limit_mib := exceeded_limit_mib(error)) is not None:
        return f" (the allocation exceeds the memory limit of {limit_mib} MiB)"
    if isinstance(error, ImportError) and "attempted relative import" in str(error):
        return (
            ". Import modules by their path in the program's folder, such as `from layers.unet import UNet`. "
            "Relative imports between top-level modules work only if the entry module is __init__.py."
        )
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, str) and not os.path.isabs(error.filename):
        return (
            ". A program does not run in your working directory. Open its own text files relative to `__file__`, and "
            'list other files in `files`, which puts their paths in config["files"].'
        )
    return ""
