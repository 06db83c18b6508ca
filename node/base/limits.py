"""Limits that settings, commands and workers share with modules that are slow to import, such as the ledger."""

from typing import Final

from node.base.text import is_text

PARTICIPANTS_MAX = 64
"""The most participants of a job."""
MASKING_SITES_MIN: Final = 3
"""With fewer sites, one can subtract its own sums and get the other's."""
QUOTA_MB: Final = 10_240
"""The default quota of a job's output folder, in MiB."""
OPEN_BYTES_MAX: Final = 2 << 30
"""The maximum size of a data set that is decrypted to memory for a job."""
EXPONENT_MAX: Final = 40
"""The widest range of a round's updates is ±2 to this power."""
SHORT_ID_DIGITS: Final = 16
"""The number of hex digits of a job's id in file names."""
UNIT_CHARACTERS_MAX = 128
MAX_UPDATE_DEFAULT = 4.0
"""The largest change of one value in a round of a secure or private job, unless its file sets another."""
GROUP_IDS = "group_ids"
"""The unit of a job whose program says what a person is. That is the proposer's code, so no budget can have it."""


def is_unit(text: str) -> bool:
    """Whether a job can have this privacy unit."""
    return bool(text) and is_text(text, UNIT_CHARACTERS_MAX)
