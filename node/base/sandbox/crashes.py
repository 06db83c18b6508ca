"""Reduces an exception to a built-in class and a line of the program. Its message may quote rows."""

import builtins
import os
import traceback
from pathlib import Path
from typing import Final

from node.base.ml.ports import Crash, LearnerError
from node.base.sandbox.bundle import files_in

EXCEPTIONS: Final = frozenset(
    value.__name__ for value in vars(builtins).values() if isinstance(value, type) and issubclass(value, BaseException)
)
_CAUSES_MAX: Final = 20


def crash_in(error: BaseException, folder: Path, prefix: str = "") -> Crash | None:
    """Where an exception, or the one behind Lepton's own error, last passed through the code in `folder`.

    `prefix` is that folder's path in the program. This runs beside the program, so its result is untrusted.
    """
    for _ in range(_CAUSES_MAX):
        if not isinstance(error, LearnerError):
            break
        if error.crash is not None:
            return error.crash
        if error.__cause__ is None:
            break
        error = error.__cause__
    frames = [
        frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).is_relative_to(folder)
    ]
    if not frames or frames[-1].lineno is None:
        return None
    # A library's or the program's own class could be named after anything.
    exception = next(one.__name__ for one in type(error).__mro__ if vars(builtins).get(one.__name__) is one)
    file = os.path.normpath(os.path.join(prefix, os.path.relpath(frames[-1].filename, folder)))
    return Crash(exception, file, frames[-1].lineno)


def checked_crash(crash: Crash, source: str) -> Crash | None:
    """A worker's claim, if it names a built-in exception and a line of the approved source. Raises `BundleError`."""
    text = files_in(source).get(crash.file, "") if crash.file.endswith(".py") else ""
    if crash.exception in EXCEPTIONS and 1 <= crash.line <= len(text.splitlines()):
        return crash
    return None
