"""Finds the modules that a program imports, in linear time.

It doesn't parse the source, which may be a remote user's upload that nobody has approved: parsing 1 MiB can take
seconds and hundreds of megabytes.
"""

import re
from pathlib import Path
from typing import Final

from node.base.sandbox.bundle import read_text

_COMMENT_OR_STRING: Final = re.compile(
    r"""\#[^\n]*+
    | ("{3}|'{3}) (?:[^\\"']++ | \\. | (?!\1).)*+ \1?
    | (["']) (?:[^\\"'\n]++ | \\. | (?!\2)["'])*+ \2?""",
    re.VERBOSE | re.DOTALL,
)
_IMPORT: Final = re.compile(r"\bfrom\b[ \t.]*+(\w[\w.]*+)?[ \t]*+import\b | \bimport[ \t]++([^\n;]*+)", re.VERBOSE)


def imported_names(source: str) -> set[str]:
    """The full names after `import` and `from`, such as `os.path`, without leading dots."""
    code = _COMMENT_OR_STRING.sub(" ", source).replace("\\\n", " ")
    names: set[str] = set()
    for match in _IMPORT.finditer(code):
        for clause in (match[1] or match[2] or "").split(","):
            # Without the alias of `NAME as ALIAS`.
            names.update(clause.split()[:1])
    return names


def imported_modules(source: str, files: list[Path]) -> dict[str, str]:
    """The texts of the `files` that the source imports, directly or not. They are reviewed as part of the program."""
    candidates = {file.stem: file for file in files if file.suffix == ".py"}
    modules, pending = {}, [source]
    while pending and candidates:
        for name in sorted(imported_names(pending.pop()) & candidates.keys()):
            modules[f"{name}.py"] = read_text(candidates.pop(name))
            pending.append(modules[f"{name}.py"])
    return modules
