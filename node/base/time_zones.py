"""The names of time zones in recipes and in `--read-as zone=NAME`."""

import re
from typing import Final

NO_ZONE: Final = "none"
"""The zone of a column whose times have none."""
UTC: Final = "UTC"
_OFFSET: Final = re.compile("([+-])([01][0-9]|2[0-3]):([0-5][0-9])")
_NAME: Final = re.compile("[A-Z][A-Za-z0-9_+-]{0,30}(/[A-Za-z0-9_+-]{1,30}){0,2}")


def is_zone(text: str) -> bool:
    """Whether the text is an offset, or has the form of a name such as Europe/Berlin. The name may not exist."""
    return bool(_OFFSET.fullmatch(text) or _NAME.fullmatch(text))


def fixed_offset_s(zone: str) -> int | None:
    """The seconds that UTC, or an offset such as +08:00, is ahead of UTC. None for any other zone."""
    if zone == UTC:
        return 0
    if (match := _OFFSET.fullmatch(zone)) is None:
        return None
    sign, hours, minutes = match.groups()
    seconds = 3_600 * int(hours) + 60 * int(minutes)
    return seconds if sign == "+" else -seconds
