"""Backups of a damaged member, `restore --check`, and the drill."""

import errno
import os
import shutil
import socket
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.app.admin.archive import checking, creation
from node.app.admin.archive.checking import verify_archive
from node.app.admin.archive.restoration import run_drill
from node.app.folder.vaults import open_vault, registration
from node.base.crypto import Ed25519Signer
from node.cli.main import lepton
from node.edge.storage import KeyName
from node.edge.storage.keys import write_key
from node.edge.vault.places import chunk_name
from tests.tools.stopped_network import PASSPHRASE

pytestmark = pytest.mark.tier("ci")


def check(north):
    return verify_archive(north.archive, lambda: PASSPHRASE, lambda size: None)


def drill(north, root=None):
    return run_drill(north.archive, root or north.target, lambda: PASSPHRASE, lambda size: None)


def named(verdict):
    return [defect.file for defect in verdict.defects]


def flip(path):
    content = path.read_bytes()
    path.write_bytes(bytes([content[0] ^ 1]) + content[1:])


def truncate(path):
    os.truncate(path, path.stat().st_size // 2)


def file_of(north, kind):
    version = north.add_data("rows")
    return f"vault/chunks/{chunk_name(version.digests[-1])}" if kind == "chunk" else kind


def files_in(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.parametrize("kind", ["keys/node.key", "chunk", "permits.sqlite", "ledger.sqlite", "card.json"])
def test_damaged_member_is_saved_and_its_damage_is_named(north, kind):
    sound, file = north.add_data("sound"), file_of(north, kind)
    flip(north.root / file)

    assert named(north.back_up()) == named(check(north)) == named(north.restore()) == [file]

    vault = open_vault(north.target, None)
    assert [vault.verify(version) for version in vault.look()[0] if version.root == sound.root] == [[]]


@pytest.mark.parametrize("fault", [flip, truncate, Path.unlink])
@pytest.mark.parametrize("kind", ["keys/data.key", "chunk"])
def test_damage_is_found_in_the_archive_of_a_release_that_verified_nothing(north, monkeypatch, kind, fault):
    file = file_of(north, kind)
    fault(north.root / file)
    monkeypatch.setattr(creation, "damage_in", lambda *_, **__: [])
    north.back_up()

    assert named(check(north)) == named(drill(north)) == [file]


def test_key_with_another_passphrase_is_named(north):
    write_key(north.root, KeyName.NODE, bytes(32), "another passphrase", 2)

    assert named(north.back_up()) == ["keys/node.2.key"]


def test_key_that_is_not_the_cards_is_named(north):
    (north.root / "keys/node.key").unlink()
    write_key(north.root, KeyName.NODE, bytes(32), PASSPHRASE)

    assert [defect.says for defect in north.back_up().defects] == ["the node key of card.json is missing from keys/"]


def test_deleted_vault_is_named(north):
    north.network.call("north", "sharing", "register", registration(north.add_data("rows")))
    shutil.rmtree(north.folder.vault)

    assert named(north.back_up()) == ["vault/sets/rows"]


def test_unreadable_file_is_saved_empty(north, monkeypatch):
    broken, real_open = north.root / "keys/tls.key", Path.open

    def failing_open(path, *arguments, **options):
        if path == broken:
            raise OSError(errno.EIO, "Input/output error")
        return real_open(path, *arguments, **options)

    flip(broken)
    monkeypatch.setattr(Path, "open", failing_open)
    north.back_up()

    assert named(north.restore()) == ["keys/tls.key"]
    assert (north.target / "keys/tls.key").read_bytes() == b""


def test_check_unpacks_no_rows_and_leaves_nothing(north, monkeypatch):
    chunk, unpacked, open_keys = file_of(north, "chunk"), {}, checking.open_keys
    north.add_data("inside", place=str(north.root / "cold"))
    north.write("data/rows.csv", b"secret rows")
    north.back_up()
    monkeypatch.setattr(
        checking, "open_keys", lambda root, key: unpacked.update(files_in(root)) or open_keys(root, key)
    )

    assert named(check(north)) == []
    assert not {b"secret rows", (north.root / chunk).read_bytes(), PASSPHRASE.encode()} & set(unpacked.values())
    assert {path.exists() for path in unpacked} == {False}


def test_drill_and_its_copy_neither_dial_nor_sign_nor_write_outside(north, tmp_path, tmp_path_factory, monkeypatch):
    north.add_data("cold", place=str(tmp_path / "cold"))
    north.write("data/rows.csv", b"rows")
    (north.root / "data/linked").symlink_to(tmp_path / "cold")
    north.back_up()
    before, copy = files_in(tmp_path), tmp_path_factory.mktemp("drill")
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("dialled"))
    monkeypatch.setattr(Ed25519Signer, "sign", lambda *_: pytest.fail("signed"))

    assert named(drill(north, copy)) == []
    commands = ["doctor", "recover --yes", "data verify", "data remove cold --yes", "network invite", "run"]
    for command in (*commands, "init --org north", f"chain export {tmp_path / 'chain'}"):
        result = CliRunner().invoke(lepton, ["--dir", str(copy), *command.split()])
        assert "restore drill" in f"{result.exception}{result.output}", command

    assert os.listdir(copy / "data") == ["rows.csv"]
    assert files_in(tmp_path) == before


def test_failed_disk_outside_the_folder_leaves_the_backup_sound(north, tmp_path, monkeypatch):
    cold = str(tmp_path / "cold")
    north.add_data("cold", place=cold)
    real_stat = os.stat

    def failing_stat(path, **options):
        if str(path).startswith(cold):
            raise OSError(errno.EIO, "Input/output error")
        return real_stat(path, **options)

    monkeypatch.setattr(os, "stat", failing_stat)

    assert named(north.back_up()) == []
