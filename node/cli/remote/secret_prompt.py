"""Asks for a secret that people paste, without showing it.

On Windows, `getpass` reads single keys, so a classic console passes Ctrl+V on as a character. It pastes in line mode.
"""

import ctypes
import sys
from typing import Any, Final

import typer

# The input flags of SetConsoleMode.
_PROCESSED_INPUT: Final = 0x1
_LINE_INPUT: Final = 0x2
_ECHO_INPUT: Final = 0x4
_VIRTUAL_TERMINAL_INPUT: Final = 0x200


def prompt_secret(label: str) -> str:
    """Ask until the answer is not empty. Raises `typer.Abort`."""
    if sys.platform == "win32":
        import msvcrt

        handle = ctypes.c_void_p(msvcrt.get_osfhandle(sys.stdin.fileno()))
        return prompt_in_console(label, ctypes.WinDLL("kernel32"), handle)
    else:
        return str(typer.prompt(label, hide_input=True, err=True))


def prompt_in_console(label: str, kernel32: Any, handle: object) -> str:
    """Ask in the Windows console with this input handle. Raises `typer.Abort`."""
    mode = ctypes.c_ulong()
    kernel32.GetConsoleMode(handle, ctypes.pointer(mode))
    hidden = (mode.value | _PROCESSED_INPUT | _LINE_INPUT) & ~(_ECHO_INPUT | _VIRTUAL_TERMINAL_INPUT)
    if not kernel32.SetConsoleMode(handle, hidden):
        # Not a console: `isatty` is also true of NUL.
        raise typer.Abort
    try:
        while True:
            typer.echo(f"{label}: ", nl=False, err=True)
            line = sys.stdin.readline()
            typer.echo(err=True)
            if not line:
                raise typer.Abort
            if secret := line.strip():
                return secret
    finally:
        kernel32.SetConsoleMode(handle, mode.value)
