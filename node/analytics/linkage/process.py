"""The worker process of a linkage. It has the member's ids and an attempt's keys, and writes nothing to disk."""

import json
import secrets
import struct
from array import array
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from node.analytics.linkage.errors import LinkageError, PeerError
from node.analytics.linkage.ids import ids_of
from node.analytics.linkage.messages import Advanced, Build, IdTable, Load, Reported, Start, Started
from node.analytics.linkage.outputs import require_kept_columns, write_deduplicated, write_matched
from node.analytics.linkage.protocol import Attempt
from node.base.messages import Message
from node.base.sandbox.extra_files import digest_of
from node.base.sandbox.worker import Reply, serve
from node.ledger.contracts.linkages import Purpose
from node.tables import TableError, file_source, parse_read_as
from node.tables.headers import header_notes


class Worker:
    """Handles the requests. Methods raise `LinkageError`, `TableError` and `OSError`."""

    def __init__(self) -> None:
        self._by_row: Sequence[str | None] = ()
        self._attempt: Attempt | None = None

    def handle(self, header: Mapping[str, Any], parts: Sequence[bytes]) -> Reply:
        """Answer one request."""
        match header["do"]:
            case "long":
                return self.handle(json.loads(parts[0]), parts[1:])
            case "load":
                return self._load(Load.model_validate(header).table)
            case "start":
                return self._start(Start.model_validate(header), *parts)
            case "advance":
                return self._advance(*parts)
            case "build":
                return _build(Build.model_validate(header), *parts)
            case _:
                return self._report()

    def _load(self, table: IdTable) -> Reply:
        self._by_row = ()
        self._attempt = None
        if table.checks_header:
            _require_header(table)
        ids = ids_of(table)
        require_kept_columns(table)
        _require_unchanged(table)
        self._by_row = ids.by_row
        return ids.summary, ()

    def _start(self, request: Start, context: bytes) -> Reply:
        self._attempt = None
        if not self._by_row:
            raise LinkageError("the linkage process has not read any ids")
        self._attempt = Attempt(
            request.purpose,
            set(filter(None, self._by_row)),
            is_proposer=request.is_proposer,
            context=context,
            peer_ids=request.peer_ids,
            seed=secrets.token_bytes(32),
        )
        return Started(), ()

    def _advance(self, received: bytes) -> Reply:
        if self._attempt is None:
            raise LinkageError("the linkage process has no attempt in progress")
        try:
            step = self._attempt.step(received)
        except PeerError as error:
            self._attempt = None
            return Advanced(fault=str(error)), ()
        parts = () if step.message is None else (step.message,)
        return Advanced(progress=step.progress, is_done=step.is_done), parts

    def _report(self) -> Reply:
        if self._attempt is None or self._attempt.outcome is None:
            raise LinkageError("the linkage process has no finished attempt")
        outcome = self._attempt.outcome
        rows = array("q")
        keys = bytearray()
        for row, id_ in enumerate(self._by_row):
            if id_ is not None and id_ in outcome.matches:
                rows.append(row)
                keys += outcome.matches[id_]
        return Reported(shared=outcome.shared), (rows.tobytes(), bytes(keys))


def _build(request: Build, rows: bytes, keys: bytes, seed: bytes) -> Reply:
    positions = [position for (position,) in struct.iter_unpack("<q", rows)]
    output = Path(request.output)
    if request.purpose is Purpose.MATCH:
        built, key_map = write_matched(request.table, positions, keys, seed, output, request.excluded)
    else:
        built = write_deduplicated(request.table, positions, output)
        key_map = b""
    _require_unchanged(request.table)
    return built, (key_map,)


def _require_header(table: IdTable) -> None:
    if header_notes(file_source(Path(table.path)), parse_read_as(table.read_as)):
        raise LinkageError(
            Message.of(
                "the data set seems to have no header row, and the linkage would publish its column names "
                "forever. Add the table with its header. If these really are the names, pass --read-as header"
            )
        )


def _require_unchanged(table: IdTable) -> None:
    path = Path(table.path)
    if digest_of(path) != table.sha256:
        raise LinkageError(Message.of("{file} changed while it was being read", file=path.name))


def main() -> None:
    """Serve the daemon until it closes stdin."""
    serve(Worker().handle, (LinkageError, TableError, OSError))
