"""The memory filter under an outer seccomp filter, such as that of a systemd unit."""

import platform
import subprocess
import sys

import pytest

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.skipif((sys.platform, platform.machine()) != ("linux", "x86_64"), reason="uses x86-64 syscall numbers"),
]

PRCTL, SECCOMP = 157, 317
PROGRAM = """
import ctypes, errno, mmap, struct, sys
from node.base.sandbox.seccomp import filter_warning
from node.base.sandbox.serving import limit_memory

steps = [(0x20, 0, 0, 0)]
for number in sys.argv[1:]:
    steps += [(0x15, 0, 1, int(number)), (6, 0, 0, 0x50000 | errno.EPERM)]
steps.append((6, 0, 0, 0x7FFF0000))
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
libc = ctypes.CDLL(None)
assert libc.prctl(*map(ctypes.c_ulong, (38, 1, 0, 0, 0))) == 0
assert libc.prctl(ctypes.c_ulong(22), ctypes.c_ulong(2), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0

print(filter_warning())
limit_memory(200 << 20)
try:
    mmap.mmap(-1, 400 << 20).close()
except OSError:
    print("limited")
"""
WARNING = "The seccomp system call failed (Operation not permitted)"


@pytest.mark.parametrize(
    ("blocked", "daemon_warns", "is_limited"),
    [((), False, True), ((SECCOMP,), True, True), ((SECCOMP, PRCTL), True, False)],
)
def test_a_blocked_seccomp_call_is_reported(blocked, daemon_warns, is_limited):
    command = [sys.executable, "-c", PROGRAM, *map(str, blocked)]

    done = subprocess.run(command, capture_output=True, text=True, check=True)

    assert done.stdout.startswith(WARNING if daemon_warns else "None")
    assert done.stdout.endswith("limited\n") == is_limited
    assert (WARNING in done.stderr) != is_limited
