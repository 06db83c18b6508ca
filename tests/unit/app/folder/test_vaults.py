"""What the ledger learns of a version in the vault."""

from pathlib import Path

import pyarrow as pa
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from pyarrow import parquet

from node.app.folder.settings import Folder
from node.app.folder.vaults import registration, vault_of
from node.base.types import OrgId
from node.edge.storage import HeldKey, KeyName
from node.edge.vault import open_source
from node.ledger.contracts.sharing import COLUMN_CHARACTERS_MAX


def test_a_nested_column_is_described_as_far_as_the_ledger_has_room(tmp_path: Path) -> None:
    address = {f"a_part_of_the_address_{number}": "x" for number in range(12)}
    parquet.write_table(pa.table({"address": [address], "age": [1]}), tmp_path / "rows.parquet")
    key = X25519PrivateKey.generate()
    held = HeldKey(KeyName.DATA, 1, key.public_key().public_bytes_raw(), key.private_bytes_raw())
    vault = vault_of(Folder(tmp_path), OrgId("ada"), [held])
    version = vault.add(open_source(tmp_path / "rows.parquet"), "rows", label="Rows", purpose="tests", now_ms=1)
    told = registration(version).description
    assert told is not None
    assert [column.name for column in told.columns] == ["address", "age"]
    assert told.columns[0].type.startswith("struct<a_part_of_the_address_0: string, ")
    assert all(len(column.name + column.type) <= COLUMN_CHARACTERS_MAX for column in told.columns)
