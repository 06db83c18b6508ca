"""How many files a daemon may open, in a process of its own: the limit holds for the whole process."""

import subprocess
import sys

import pytest

from node.app.daemon.file_limits import DESCRIPTORS
from node.edge.transport.limits import CONNECTIONS_MAX

SETTLED = """
import resource
from node.app.daemon.file_limits import raise_descriptor_limit

resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}))
raise_descriptor_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""


@pytest.mark.parametrize(
    ("soft", "hard", "found"), [(1_024, 10_000, DESCRIPTORS), (1_024, 2_000, 2_000), (9_000, 10_000, 9_000)]
)
def test_the_limit_is_raised_as_far_as_the_system_allows_and_never_lowered(soft: int, hard: int, found: int) -> None:
    words = [sys.executable, "-c", SETTLED.format(soft=soft, hard=hard)]

    said = subprocess.run(words, capture_output=True, text=True, check=True).stdout

    assert said.split() == [str(found), str(hard)]


def test_strangers_connections_leave_room_for_files() -> None:
    ports = 2
    assert 2 * ports * CONNECTIONS_MAX < DESCRIPTORS
