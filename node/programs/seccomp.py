"""A seccomp filter that blocks shared memory that would escape `RLIMIT_DATA` and the parent's memory monitoring.

System V objects outlive their mappings and can't be seen from outside the sandbox, so the filter blocks creating them.
A shared anonymous mapping larger than the sandbox's memory limit fails at once, like a private one.
"""

import ctypes
import errno
import mmap
import platform
import struct
import sys
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class _Abi:
    """An architecture's audit ID and syscall numbers, from linux/audit.h and unistd.h."""

    audit: int
    seccomp: int
    mmap: int
    system_v: tuple[int, int, int]
    """shmget, semget and msgget."""


_ABIS: Final = {
    "x86_64": _Abi(0xC000003E, 317, 9, (29, 64, 68)),
    "aarch64": _Abi(0xC00000B7, 277, 222, (194, 190, 186)),
}
_LOAD, _AND, _IF_EQUAL, _IF_ABOVE, _RETURN = 0x20, 0x54, 0x15, 0x25, 0x06
"""Classic BPF opcodes."""
_NUMBER, _ARCHITECTURE, _LENGTH_LOW, _LENGTH_HIGH, _FLAGS = 0, 4, 24, 28, 40
"""Offsets in `struct seccomp_data`; the last three are arguments of mmap."""
_ALLOW, _FAIL = 0x7FFF0000, 0x00050000
_X32_CALLS: Final = 0x40000000
_PR_SET_NO_NEW_PRIVS, _SET_MODE_FILTER, _ALL_THREADS = 38, 1, 1


def limit_shared_memory(size_bytes: int) -> None:
    """Install the filter for this process and its children. Does nothing where the system has no seccomp."""
    abi = _ABIS.get(platform.machine())
    if sys.platform != "linux" or abi is None or sys.maxsize < 1 << 32:
        return
    instructions = _filter(abi, size_bytes)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    library = ctypes.CDLL(None)
    library.prctl(*map(ctypes.c_ulong, (_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)))
    library.syscall(*map(ctypes.c_long, (abi.seccomp, _SET_MODE_FILTER, _ALL_THREADS)), program)


def _filter(abi: _Abi, size_bytes: int) -> list[tuple[int, int, int, int]]:
    """Instructions as (opcode, how many to skip if true, how many if false, operand)."""
    shared_anonymous = mmap.MAP_SHARED | mmap.MAP_ANONYMOUS
    high, low = divmod(size_bytes, 1 << 32)
    steps: list[tuple[int, str, str, int]] = [
        (_LOAD, "", "", _ARCHITECTURE),
        (_IF_EQUAL, "", "unsupported", abi.audit),
        (_LOAD, "", "", _NUMBER),
        (_IF_ABOVE, "unsupported", "", _X32_CALLS - 1),
        *((_IF_EQUAL, "unsupported", "", number) for number in abi.system_v),
        (_IF_EQUAL, "", "allow", abi.mmap),
        (_LOAD, "", "", _FLAGS),
        (_AND, "", "", shared_anonymous),
        (_IF_EQUAL, "", "allow", shared_anonymous),
        (_LOAD, "", "", _LENGTH_HIGH),
        (_IF_ABOVE, "too large", "", high),
        (_IF_EQUAL, "", "allow", high),
        (_LOAD, "", "", _LENGTH_LOW),
        (_IF_ABOVE, "too large", "allow", low),
    ]
    outcomes = {"allow": _ALLOW, "unsupported": _FAIL | errno.ENOSYS, "too large": _FAIL | errno.ENOMEM}

    def skip(index: int, outcome: str) -> int:
        return len(steps) - index - 1 + list(outcomes).index(outcome) if outcome else 0

    jumps = [(code, skip(at, yes), skip(at, no), operand) for at, (code, yes, no, operand) in enumerate(steps)]
    return [*jumps, *((_RETURN, 0, 0, value) for value in outcomes.values())]
