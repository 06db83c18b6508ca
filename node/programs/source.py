"""Executes a program's source and describes its errors. Use it only in a child process meant for programs."""

import traceback
import types
from typing import Final

NAME: Final = "program.py"
"""The source's file name in tracebacks."""


def run_source(source: str) -> types.ModuleType:
    """Execute the source as a new module. Its exceptions propagate."""
    module = types.ModuleType("program")
    exec(compile(source, NAME, "exec"), module.__dict__)
    return module


def why_it_failed(function: str, error: BaseException) -> str:
    """An error message for the program's author, with the function and the line number."""
    lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == NAME]
    if isinstance(error, SyntaxError) and error.filename == NAME:
        lines = [error.lineno]
    location = f", line {lines[-1]}" if lines else ""
    return f"The program failed in {function}{location}: {type(error).__name__}: {error}"
