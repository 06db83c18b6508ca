"""Reads the catalog: the columns of the tables on the ledger, with what their schemas declare. See docs/catalog.md.

Other members write all of it, so each member has its own limits, and cannot crowd out the rest. The ledger's file is
read in a thread, because a daemon's query of this size would delay its votes.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Catalog, CatalogColumn, CatalogEntry
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.text.column_types import schema_type
from node.base.codec import decode
from node.base.messages import Message
from node.base.spellings import fold, match_names
from node.base.table_formats import TABLE_KINDS
from node.ledger.contracts import schemas, sharing
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import MEMBERS_KEY, quorums

DATA_SETS_MAX: Final = 200
"""How many data sets of each member are read."""
CATALOG_BYTES_MAX: Final = 32 << 20
"""The size as JSON, of which each member gets an equal share. Remote clients accept twice as much."""


async def read_catalog(session: Session, word: str) -> Catalog:
    """See `Data.catalog`."""
    org = session.settings.org

    def read() -> Catalog:
        with stored_ledger(Folder(session.folder)) as state:
            if state.get(MEMBERS_KEY) is None:
                raise InvalidArgument(
                    Message.of("{org} has no ledger yet; start its daemon with: {lepton run}", org=org)
                )
            return catalog_of(state, word)

    return await run_in_thread(read)


def catalog_of(state: Readable, word: str = "") -> Catalog:
    """The current members' tables, with the columns that match the word."""
    members = sorted(quorums(state).next.keys)
    word = fold(word)
    matches = _matching_columns(state, members, word) if word else {}
    data_sets: list[CatalogEntry] = []
    truncated = set()
    for owner in members:
        bytes_left = CATALOG_BYTES_MAX // len(members)
        for entry in _selected(_tables_of(state, owner), word, matches):
            bytes_left -= len(json.dumps(entry))
            if bytes_left < 0:
                truncated.add(owner)
                break
            data_sets.append(entry)
        if any(islice(data_sets_of(state, owner), DATA_SETS_MAX, DATA_SETS_MAX + 1)):
            truncated.add(owner)
    return {"data_sets": data_sets, "truncated": sorted(truncated)}


def data_sets_of(state: Readable, owner: str) -> Iterator[tuple[str, sharing.DataSet]]:
    """The latest version of each of a member's data sets, by name. The caller must limit their number."""
    for key, value in view(state, sharing.NAME).scan(f"data/{owner}/"):
        yield key.rpartition("/")[2], decode(sharing.DataSet, value)


def is_table(data_set: sharing.DataSet) -> bool:
    """Whether its owner has described a data set as a table."""
    return data_set.description is not None and data_set.description.kind in TABLE_KINDS.values()


def _tables_of(state: Readable, owner: str) -> Iterator[CatalogEntry]:
    for name, data_set in islice(data_sets_of(state, owner), DATA_SETS_MAX):
        if is_table(data_set) and (entry := _entry(state, name, data_set))["columns"]:
            yield entry


def _matching_columns(state: Readable, members: Iterable[str], word: str) -> dict[str, set[str]]:
    """For each name of a data set, the columns that match at any member."""
    matches = defaultdict[str, set[str]](set)
    for entry in (entry for owner in members for entry in _tables_of(state, owner)):
        is_whole = word in entry["name"] or word in fold(entry["label"])
        for column in entry["columns"]:
            if is_whole or word in fold(column["name"]) or word in fold(column["meaning"]):
                matches[entry["name"]].add(column["name"])
    return dict(matches)


def _selected(entries: Iterable[CatalogEntry], word: str, matches: Mapping[str, set[str]]) -> Iterator[CatalogEntry]:
    """A match at one member selects all data sets of that name, which shows who lacks the column."""
    for entry in entries:
        if not word or ("/" in word and word in entry["data"]):
            yield entry
        elif names := matches.get(entry["name"]):
            yield {**entry, "columns": [column for column in entry["columns"] if column["name"] in names]}


def _entry(state: Readable, name: str, data_set: sharing.DataSet) -> CatalogEntry:
    description = data_set.description
    assert description is not None
    schema = schemas.schema(view(state, schemas.NAME), description.schema or "")
    declared = {} if schema is None else {column.name: column for column in schema.columns}
    # The ledger accepts a name twice, which would repeat its schema's levels.
    types = {column.name: column.type for column in data_set.columns}
    spellings = match_names(list(declared), list(types)) if declared else {}
    return {
        "data": f"{data_set.owner}/{name}",
        "owner": data_set.owner,
        "name": name,
        "version": data_set.number,
        "registered_ms": data_set.registered_ms,
        "label": description.label,
        "purpose": description.purpose,
        "schema": description.schema,
        "columns": [_column(own, stored, declared.get(spellings.get(own, ""))) for own, stored in types.items()],
    }


def _column(name: str, stored_type: str, declared: schemas.SchemaColumn | None) -> CatalogColumn:
    if declared is None:
        type_ = schema_type(stored_type) or stored_type
        declared = schemas.SchemaColumn(name, type_, "", None, None, (), "", True, True)
    return {
        "name": name,
        "type": declared.type,
        "unit": declared.unit,
        "levels": list(declared.categories),
        "least": declared.least,
        "most": declared.most,
        "meaning": declared.meaning,
    }
