"""Mirrors a job's history to a TensorBoard event file in its output folder.

The format is written here, because TensorBoard's own writer opens files by path, which follows the program's links.
It is a TFRecord file of `Event` messages: see tensorboard/compat/proto/event.proto and summary.proto.
"""

import os
import struct
from functools import cache
from pathlib import Path
from typing import Final

from node.app.daemon.tracking.history import Point, batches
from node.base.sandbox.output_folder import OutputFolder

EVENT_FILE: Final = "lepton-metrics/events.out.tfevents.lepton"
"""In a folder of its own, because TensorBoard follows only one growing file in each."""
_FLOAT32_MAX: Final = 3.4e38


class EventFile:
    """The program may change or replace the file at any time, so only the history says what belongs in it."""

    def __init__(self, history: Path, outputs: OutputFolder) -> None:
        self._history = history
        self._outputs = outputs
        self._offset = 0
        """How much of the history is in the file."""
        self._size = 0

    def update(self) -> None:
        """Append the history's new points. Blocks, and raises `OSError`."""
        with self._outputs.open(EVENT_FILE) as file:
            if file.seek(0, os.SEEK_END) != self._size:
                self._offset = self._size = 0
            for points, offset in batches(self._history, self._offset):
                records = [_record(_event(point)) for point in points]
                content = b"".join(records if self._size else [_record(_field(3, b"brain.Event:2")), *records])
                # Keep what is already correct, as after a restart: a running TensorBoard has read it.
                file.seek(self._size)
                if not content.startswith(present := file.read(len(content))):
                    file.seek(file.truncate(self._size))
                    present = b""
                file.write(content[len(present) :])
                file.flush()
                self._offset, self._size = offset, self._size + len(content)
            file.truncate(self._size)


def _event(point: Point) -> bytes:
    """`Event{wall_time = 1, step = 2, summary = 5: Summary{value = 1: Value{tag = 1, simple_value = 2}}}`."""
    number = max(-_FLOAT32_MAX, min(_FLOAT32_MAX, point.value))
    value = _field(1, point.name.encode()) + struct.pack("<Bf", 2 << 3 | 5, number)
    head = struct.pack("<BdB", 1 << 3 | 1, point.time_ms / 1000, 2 << 3) + _varint(point.step)
    return head + _field(5, _field(1, value))


def _field(number: int, content: bytes) -> bytes:
    return _varint(number << 3 | 2) + _varint(len(content)) + content


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


def _record(content: bytes) -> bytes:
    length = struct.pack("<Q", len(content))
    return length + _checksum(length) + content + _checksum(content)


def _checksum(content: bytes) -> bytes:
    """TFRecord's masked CRC-32C."""
    crc, table = 0xFFFFFFFF, _crc_table()
    for byte in content:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    crc ^= 0xFFFFFFFF
    return struct.pack("<I", ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF)


@cache
def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ (0x82F63B78 if crc & 1 else 0) for crc in table]
    return table
