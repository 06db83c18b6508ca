"""Imports the joins, matches and exclusions of a folder before format 5.

Its lists of sources stay in the vault, because a journal from a backup may need this import again. Functions block,
and raise `OSError`.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from node.app.consent.entries.shown import Shown
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.base.types import Digest
from node.core.permits.lineage import Ancestor, Derivation, Exclusion, KeptColumn, Step
from node.edge.vault.derivations import released_source_lists
from node.edge.vault.exclusions import all_retired


def imported_lineage(folder: Folder, shown: Shown) -> Iterator[Derivation | Exclusion]:
    """The journal's entries for what the vault has recorded."""
    org = shown.org
    records = {f"{org}/{path.stem}": _read(path) for path in released_source_lists(folder.vault)}
    for data, ancestors in records.items():
        if not ancestors:
            continue
        step = Step.JOIN if ancestors[0].linkage is None else Step.LINKAGE
        derivation = Derivation(data, step, _with_directness(ancestors, records))
        yield derivation
        for version in stored_records(folder, org, data):
            yield replace(derivation, root=version.root, time_ms=version.added_ms)
    for name, retired in all_retired(folder.vault).items():
        yield Exclusion(f"{org}/{name}", tuple(retired))


def _read(path: Path) -> list[Ancestor]:
    """Nothing if the file is damaged. Its data set then stays unusable, as it was."""
    with suppress(KeyError, TypeError, ValueError):
        return [_ancestor(fields) for fields in json.loads(path.read_bytes())]
    return []


def _ancestor(fields: Mapping[str, Any]) -> Ancestor:
    grant = fields["grant"]
    linkage = fields.get("linkage")
    return Ancestor(
        data=str(fields["data"]),
        root=_digest(fields["root"]),
        grant=None if grant is None else _digest(grant),
        columns=tuple(KeptColumn(str(source), str(derived)) for source, derived in fields["columns"]),
        labelled=tuple(map(str, fields.get("labelled", ()))),
        linkage=None if linkage is None else _digest(linkage),
        has_keys=bool(fields.get("has_keys")),
    )


def _digest(text: str) -> Digest:
    if len(content := bytes.fromhex(text)) != 32:
        raise ValueError("not a digest")
    return Digest(content)


def _with_directness(ancestors: list[Ancestor], records: Mapping[str, list[Ancestor]]) -> tuple[Ancestor, ...]:
    """A list has each source before that source's own ancestors, but doesn't say which are which."""
    inherited = {earlier.data for each in ancestors for earlier in records.get(each.data, ())}
    inherited.discard(ancestors[0].data)
    return tuple(replace(each, is_direct=each.data not in inherited) for each in ancestors)
