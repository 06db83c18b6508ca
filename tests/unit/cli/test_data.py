"""`lepton data verify` on a member's folder, as an operator types it; no daemon is needed."""

import json
from pathlib import Path

from typer.testing import CliRunner, Result

from node.app.folder.creation import create_member
from node.app.folder.live import confirm_live
from node.app.folder.settings import Folder
from node.app.folder.vaults import open_vault
from node.base.types import Digest, OrgId
from node.cli.main import lepton
from node.edge.storage import make_private_folder, write_atomically
from node.edge.vault import ChunkStorage, chunk_digest, open_source
from node.edge.vault.journal import ChunkJournal


def verify(root: Path, *arguments: str) -> Result:
    return CliRunner().invoke(lepton, ["--dir", str(root), "data", "verify", *arguments])


def broken_add(root: Path, place: Path, *chunks: bytes) -> None:
    """What an add leaves that was killed."""
    journal = ChunkJournal(Folder(root).vault / "adding", str(place))
    for chunk in chunks:
        journal.put(Digest(chunk_digest(chunk)))
        ChunkStorage(str(place)).put(Digest(chunk_digest(chunk)), chunk)
    journal.close()


def test_what_a_broken_add_left_elsewhere_is_deleted_and_told(tmp_path: Path) -> None:
    root, place = tmp_path / "ada", tmp_path / "else"
    make_private_folder(root)
    write_atomically(root / "passphrase", b"words", mode=0o600)
    create_member(
        root, OrgId("ada"), listen="127.0.0.1:0", addresses=(), passphrase_file=root / "passphrase", prompt=None
    )
    confirm_live(Folder(root))
    broken_add(root, place, b"one", b"two")
    ChunkStorage(str(place)).put(Digest(chunk_digest(b"another vault's")), b"another vault's")

    told, again = verify(root), verify(root)
    broken_add(root, place, b"three")
    as_json = json.loads(verify(root, "--json").stdout)
    journal = ChunkJournal(Folder(root).vault / "adding", "nowhere://x")
    journal.close()
    unanswered = verify(root)

    assert f"Deleted up to 2 chunks left in {place} by an interrupted add or remove." in told.stdout
    assert "Checked 0 versions: no damage found." in told.stdout
    assert "interrupted" not in again.stdout
    assert as_json["strays"] == [{"place": str(place), "deleted": 1, "fault": ""}]
    assert "Could not delete the chunks left by an interrupted add or remove: nowhere://x" in unanswered.stdout
    assert [path.name for path in place.rglob("*") if path.is_file()] == [chunk_digest(b"another vault's").hex()]
    assert journal.path.exists()


def test_a_damaged_record_and_a_damaged_chunk_are_both_named(tmp_path: Path) -> None:
    root = tmp_path / "ada"
    make_private_folder(root)
    write_atomically(root / "passphrase", b"words", mode=0o600)
    create_member(
        root, OrgId("ada"), listen="127.0.0.1:0", addresses=(), passphrase_file=root / "passphrase", prompt=None
    )
    vault = open_vault(root, None)
    for name in ("first", "second", "third"):
        (tmp_path / f"{name}.csv").write_text(f"a\n{name}\n")
        vault.add(open_source(tmp_path / f"{name}.csv"), name, label="Rows", purpose="tests", now_ms=1)
    (Folder(root).vault / "sets" / "first" / "000001.json").write_text("{}")
    ChunkJournal(Folder(root).vault / "adding", str(tmp_path)).close()
    chunk = vault.records.version("second").digests[1].hex()
    (Path(vault.default_place) / chunk[:2] / chunk).unlink()

    told, as_json, third = verify(root), json.loads(verify(root, "--json").stdout), verify(root, "third")

    assert "checked 3 versions and found damage in 1 chunk and 1 record" in str(told.exception)
    assert "the record of version 1 of first cannot be read" in told.stderr
    assert f"lepton --dir {root} data restore second --version 1" in told.stderr
    assert [(p["name"], p["version"], p["chunk"]) for p in as_json["problems"]] == [
        ("first", 1, None),
        ("second", 1, 1),
    ]

    removed = CliRunner().invoke(lepton, ["--dir", str(root), "data", "remove", "first", "--yes"])
    assert "Deleted version 1 of first." in removed.stdout
    assert [p["name"] for p in json.loads(verify(root, "--json").stdout)["problems"]] == ["second"]
    assert "Checked 1 version: no damage found." in third.stdout
