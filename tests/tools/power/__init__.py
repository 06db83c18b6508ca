"""`scripts/search power`: checks that a member survives a power loss.

It records what a program writes to disk, builds every disk that a crash could leave, and starts the program on it.
`vfs` records SQLite's writes, `recorder` all others; `replay` performs the test.
"""

from tests.tools.power.disk import Disk, write_image
from tests.tools.power.journal import Journal
from tests.tools.power.replay import Crashes, lose_engine_power, lose_power
from tests.tools.power.vfs import VfsUnavailable, recording

__all__ = [
    "Crashes",
    "Disk",
    "Journal",
    "VfsUnavailable",
    "lose_engine_power",
    "lose_power",
    "recording",
    "write_image",
]
