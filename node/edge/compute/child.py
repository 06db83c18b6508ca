"""The child process that runs a program's items. The program may take control of it.

The first request carries the program and its limits. Each later request runs an item, `split` or `combine`.
"""

import json
import os
import shutil
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from node.base.work import FILES_BYTES_MAX, FILES_MAX, VALUE_BYTES_MAX
from node.edge.compute.values import to_json
from node.programs.seeding import Seeding
from node.programs.serving import connect, limit_memory
from node.programs.source import TOP_LEVEL, run_source, why_it_failed

REQUESTS_WAITING_MAX: Final = 1
FAILURE_CHARACTERS_MAX: Final = 1000


class ProgramFailure(Exception):
    """The program cannot be loaded, failed, or returned an invalid result."""


class Child:
    """A program, ready to run."""

    def __init__(self, header: Mapping[str, Any], source: str, config: bytes) -> None:
        """Raises `ProgramFailure`."""
        limit_memory(header["memory_bytes"])
        self._data: str | None = header["data"]
        self._out = Path(tempfile.mkdtemp(prefix="out-"))
        self._config = config
        self._inputs: dict[str, str] = header["files"]
        self._seeding = Seeding()
        try:
            self._module = run_source(source)
        except (Exception, SystemExit) as error:
            # Untrusted code may raise anything, and its author needs the error and the line.
            raise ProgramFailure(why_it_failed(TOP_LEVEL, error)) from error
        if header["function"] == "run":
            self._function("run")

    def run(self, function: str, item: Any, seed: int | None) -> tuple[bytes, dict[str, bytes]]:
        """The function's value as JSON, and the files that it wrote. Raises `ProgramFailure`."""
        self._seeding.seed(seed)
        try:
            return self._value(function, item), self._files()
        finally:
            # Also after a failure: the next item must not find this one's files.
            with suppress(FileNotFoundError):
                shutil.rmtree(self._out)
            self._out.mkdir(mode=0o700)

    def _value(self, function: str, item: Any) -> bytes:
        try:
            value = self._call(function, item)
        except ProgramFailure:
            raise
        except (Exception, SystemExit) as error:
            raise ProgramFailure(why_it_failed(function, error)) from error
        try:
            text = to_json(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise ProgramFailure(f"{function} returned a value that is not JSON serializable: {error}") from error
        if len(text) > VALUE_BYTES_MAX and function == "run":
            raise ProgramFailure(f"run returned {len(text)} bytes of JSON; the limit is {VALUE_BYTES_MAX}: use files")
        return text

    def _call(self, function: str, item: Any) -> Any:
        # A copy for each item, because programs may change it.
        config = {**json.loads(self._config), "files": dict(self._inputs), "out": str(self._out)}
        if function == "combine" and self._data is not None:
            item = json.loads(Path(self._data).read_bytes())
        match function:
            case "run":
                return self._function("run")(item, self._data, config)
            case "split":
                return self._function("split")(config)
            case _ if not hasattr(self._module, "combine"):
                return item
            case _:
                return self._function("combine")(item, config)

    def _function(self, name: str) -> Callable[..., Any]:
        function = getattr(self._module, name, None)
        if not callable(function):
            arguments = {"run": "item, data, config", "split": "config"}.get(name, "results, config")
            raise ProgramFailure(f"The program has no function {name}({arguments}).")
        return function  # type: ignore[no-any-return]

    def _files(self) -> dict[str, bytes]:
        """The files in `out`. Raises `ProgramFailure`."""
        paths = sorted(self._out.glob("*"))
        if any(not path.is_file() for path in paths):
            raise ProgramFailure("The program created a folder in `out`: only files can be results.")
        size = sum(path.stat().st_size for path in paths)
        if len(paths) > FILES_MAX or size > FILES_BYTES_MAX:
            raise ProgramFailure(
                f"The program wrote too much to `out` (files {len(paths)}, bytes {size}); "
                f"the limits are {FILES_MAX} files and {FILES_BYTES_MAX} bytes."
            )
        return {path.name: path.read_bytes() for path in paths}


def main() -> None:
    """Serve until stdin closes."""
    requests, respond = connect(REQUESTS_WAITING_MAX)
    os.chdir(tempfile.gettempdir())
    child: Child | None = None
    for header, parts in requests:
        value, files = b"null", dict[str, bytes]()
        try:
            if child is None:
                child = Child(header, parts[0].decode(), parts[1])
            else:
                value, files = child.run(header["function"], json.loads(parts[0]), header["seed"])
        except ProgramFailure as error:
            respond({"failure": str(error)[:FAILURE_CHARACTERS_MAX], "files": []}, [])
        else:
            respond({"failure": None, "files": list(files)}, [value, *files.values()])
