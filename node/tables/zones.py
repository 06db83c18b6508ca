"""Reads a column of times in a time zone, and infers a column's zone for drafts.

Only a named zone, such as Europe/Berlin, converts between times with and without an offset. An offset or UTC says how a
file was written, but not what the clocks showed where another file was.

The rules of a named zone come from the package tzdata, so that members with different operating systems compute the
same hours. `zoneinfo` alone would prefer the system's database, which here only supplies what tzdata lacks.
"""

from dataclasses import dataclass
from datetime import UTC as UTC_INFO
from datetime import datetime, timedelta
from functools import cache, lru_cache
from importlib import resources
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.base.time_zones import NO_ZONE, UTC, fixed_offset_s, is_zone
from node.tables.compact_dates import times_of
from node.tables.errors import TableError

_DAY_S: Final = 86_400
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC_INFO)
_RANGE_S: Final = (-62_000_000_000, 253_000_000_000)
"""The years 5 to 9987, which `datetime` can convert to any zone."""
_SAMPLED_TIMES: Final = 8
_CACHED_ZONES_MAX: Final = 64
_COMMON_ZONES: Final = (
    *("Europe/London", "Europe/Berlin", "Europe/Athens", "Australia/Sydney", "Pacific/Auckland"),
    *("America/New_York", "America/Chicago", "America/Denver", "America/Los_Angeles"),
)
"""Many zones have the same rules, so a draft prefers a name that its reader knows."""

Seconds = NDArray[np.float64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Times:
    """Times as seconds since 1970-01-01. Missing, invalid and refused ones are NaN."""

    instants: Seconds
    """In UTC, or as the file has them if no zone is known. Their differences are elapsed times."""
    later_instants: Seconds
    """The same, except for a time that the clock shows twice: this is then its second occurrence."""
    local: Seconds
    """What the local clock shows."""
    invalid: Mask
    refused: Mask
    """The times that have a zone although the column has none, or the reverse. See `why_refused`."""
    shifted: Mask
    """The local times whose offset differs from the column's fixed one, so that their hour changes."""

    @property
    def ambiguous(self) -> Mask:
        """The times without an offset that the clock shows twice."""
        return self.later_instants > self.instants


def read_times(cells: Any, zone: str | None, file_zone: str = "") -> Times:
    """Read the output of `plain` as a date column with this `zone`. Raises `TableError` for an unknown zone.

    `file_zone` is the zone in which the file was recorded, if its owner named one.
    """
    written, invalid = _seconds(cells)
    offsets = _written_offsets(cells)
    has_offset = ~np.isnan(offsets)
    refused = _refused(has_offset, zone, file_zone) & ~np.isnan(written)
    written[refused] = np.nan
    column_zone = "" if zone in (None, NO_ZONE) else str(zone)
    source = file_zone or column_zone
    target = column_zone or file_zone
    instants, later_instants, local = written.copy(), written.copy(), written.copy()
    if source:
        instants[~has_offset], later_instants[~has_offset] = _instants(written[~has_offset], source)
    if target and zone is not None:
        moves = has_offset | (source != target)
        local[moves] = instants[moves] + utc_offsets(instants[moves], target)
    fixed = fixed_offset_s(column_zone)
    shifted = has_offset & (fixed is not None) & ~np.isin(offsets, (0, fixed or 0))
    return Times(instants, later_instants, local, invalid, refused, shifted)


def why_refused(zone: str | None) -> str:
    """Why a column with this zone refuses a time, and what to do."""
    problem = Message.of("the time has no time zone, but the job's times are in {zone}", zone=zone)
    if zone == NO_ZONE:
        problem = Message.of("the time has a time zone, but the job's times have none")
    return Message.of(
        "{problem}. Name the local zone of the site that recorded the data, such as {read_as}",
        problem=problem,
        read_as=Message.remedy("read_as", "zone=Europe/Berlin"),
    )


def utc_offsets(instants: Seconds, zone: str) -> Seconds:
    """The seconds that the zone's clocks are ahead of UTC at each instant. Raises `TableError` for an unknown zone."""
    if (fixed := fixed_offset_s(zone)) is not None:
        return np.full(len(instants), float(fixed))
    rules = _rules(zone)
    seconds = np.floor(np.clip(np.nan_to_num(instants), *_RANGE_S)).astype(np.int64)
    midnights = seconds - seconds % _DAY_S
    offsets = _look_up(midnights, rules)
    # Only the days on which the clocks change need a lookup for each time.
    changes = offsets != _look_up(midnights + _DAY_S, rules)
    offsets[changes] = _look_up(seconds[changes], rules)
    return offsets


def infer_zone(cells: Any) -> tuple[str, str]:
    """The zone that a draft gives a column of times, and a remark if the user should check it."""
    advice = Message.of('name the local zone, such as "Europe/Berlin"')
    in_utc = Message.of("hours and weekdays are in UTC; to make them local, {advice}", advice=advice)
    offsets = _written_offsets(cells)
    if np.isnan(offsets).all():
        return NO_ZONE, ""
    if pa.types.is_timestamp(cells.type) and cells.type.tz not in (UTC, "Etc/UTC") and is_zone(cells.type.tz):
        return cells.type.tz, ""
    instants = _seconds(cells)[0]
    is_known = ~np.isnan(offsets + instants)
    instants, offsets = instants[is_known], offsets[is_known]
    if not offsets.any():
        return UTC, in_utc
    if (offsets == offsets[0]).all():
        return cells[int(is_known.argmax())].as_py()[-6:], Message.of(
            "if the clocks change for summer time, {advice}", advice=advice
        )
    if name := _matching_zone(instants, offsets):
        return name, Message.of("this zone fits the offsets in your data; replace it if yours is another")
    return UTC, Message.of("the offsets fit no single zone, so {advice}", advice=in_utc)


def _seconds(cells: Any) -> tuple[Seconds, Mask]:
    """The times, as if those without an offset were in UTC, and a mask of the cells that are no time."""
    times, invalid = times_of(cells)
    whole, microseconds = np.divmod(np.asarray(times.cast(pa.int64()).fill_null(0)), 10**6)
    # Far from 1970, the fraction could round up to the next second.
    seconds = np.minimum(whole + microseconds / 10**6, np.nextafter(whole + 1.0, -np.inf))
    return np.where(np.asarray(times.is_valid()), seconds, np.nan), np.asarray(invalid, np.bool_)


def _written_offsets(cells: Any) -> Seconds:
    """The offset that each cell states, or NaN. A timestamp type with a zone stores its values in UTC."""
    if not pa.types.is_string(cells.type):
        has_zone = pa.types.is_timestamp(cells.type) and cells.type.tz is not None
        return np.full(len(cells), 0.0 if has_zone else np.nan)
    endings = pc.utf8_slice_codeunits(cells, -len("+00:00")).fill_null("")
    distinct = pc.unique(endings)
    offsets = [0 if ending.endswith("Z") else fixed_offset_s(ending) for ending in distinct.to_pylist()]
    return np.array(offsets, np.float64)[np.asarray(pc.index_in(endings, distinct), np.int64)]


def _refused(has_offset: Mask, zone: str | None, file_zone: str) -> Mask:
    if zone == NO_ZONE and not file_zone:
        return has_offset
    if zone is not None and fixed_offset_s(zone) is not None and not file_zone:
        return ~has_offset
    return np.zeros_like(has_offset)


def _instants(local: Seconds, zone: str) -> tuple[Seconds, Seconds]:
    """The first and last instant at which the clock shows each time. One that it skips keeps the earlier offset."""
    first = local - utc_offsets(local - _DAY_S, zone)
    last = local - utc_offsets(local + _DAY_S, zone)
    near = np.flatnonzero(np.abs(first - last) > 0)
    is_before = np.abs(first[near] + utc_offsets(first[near], zone) - local[near]) < 1
    is_after = np.abs(last[near] + utc_offsets(last[near], zone) - local[near]) < 1
    first[near] = np.where(is_after & ~is_before, last[near], first[near])
    last[near] = np.where(is_after, last[near], first[near])
    return first, last


@cache
def _packaged_zones() -> frozenset[str]:
    """The names in tzdata. Empty if it is not installed, which can happen in a program's own environment."""
    try:
        return frozenset(resources.files("tzdata").joinpath("zones").read_text("utf-8").split())
    except ModuleNotFoundError:
        return frozenset()


@lru_cache(_CACHED_ZONES_MAX)
def _rules(zone: str) -> ZoneInfo:
    if zone in _packaged_zones():
        with resources.files("tzdata").joinpath(f"zoneinfo/{zone}").open("rb") as file:
            return ZoneInfo.from_file(file, key=zone)
    try:
        return ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise TableError(
            f"unknown time zone {zone}: use a name such as Europe/Berlin. If the name is right, run: "
            "pip install --upgrade tzdata"
        ) from error


def _look_up(seconds: NDArray[np.int64], rules: ZoneInfo) -> Seconds:
    encoded = pa.array(seconds).dictionary_encode()
    times = (_EPOCH + timedelta(seconds=second) for second in encoded.dictionary.to_pylist())
    offsets = [(time.astimezone(rules).utcoffset() or timedelta()).total_seconds() for time in times]
    return np.array(offsets, np.float64)[np.asarray(encoded.indices, np.int64)]


def _matching_zone(instants: Seconds, offsets: Seconds) -> str:
    """The name of a zone that has these offsets at these instants, if there is one."""
    known = set(filter(is_zone, _packaged_zones() or available_timezones()))
    sample = np.unique(offsets, return_index=True)[1][:_SAMPLED_TIMES]
    for name in (*filter(known.__contains__, _COMMON_ZONES), *sorted(known)):
        fits_sample = np.array_equal(utc_offsets(instants[sample], name), offsets[sample])
        if fits_sample and np.array_equal(utc_offsets(instants, name), offsets):
            return name
    return ""
