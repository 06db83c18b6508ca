"""A copy of a member's folder uses its own chunks, and deletes nothing that it shares with the live member."""

import json
import shutil
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.folder.live import confirm_live, copy_notice, mark_restored, require_own_stores
from node.app.folder.settings import Folder, SettingsError
from node.app.folder.vaults import write_private
from node.edge.storage import FileSealer
from node.edge.vault import Vault, open_source
from node.edge.vault.journal import ChunkJournal

KEY = X25519PrivateKey.from_private_bytes(bytes(range(32)))


def member_folder(root: Path, org: str = "north") -> Folder:
    root.mkdir(mode=0o700)
    folder = Folder(root)
    folder.settings.write_text(f'org = "{org}"\nlisten = "127.0.0.1:7400"\n')
    confirm_live(folder)
    return folder


@pytest.fixture
def live(tmp_path):
    return member_folder(tmp_path / "north")


def vault_in(folder: Folder) -> Vault:
    secret = KEY.private_bytes_raw()
    public = KEY.public_key().public_bytes_raw()
    return Vault(
        folder.vault, "north", (secret,), public, FileSealer(secret), write_private, lambda: copy_notice(folder)
    )


def add(folder: Folder, place=None, name="rows"):
    file = folder.root.parent / "rows.csv"
    file.write_text("age\n50\n")
    return vault_in(folder).add(open_source(file), name, label="", purpose="", now_ms=1, place=place and str(place))


def copy_of(folder: Folder) -> Folder:
    return Folder(shutil.copytree(folder.root, folder.root.with_name("drill"), symlinks=True))


def remove(folder: Folder):
    vault = vault_in(folder)
    return vault.remove(vault.records.version("rows"))


@pytest.mark.parametrize("is_absolute", [False, True])
@pytest.mark.parametrize("inside", ["vault/chunks", "large/store"])
def test_copy_deletes_only_its_own_chunks(live, inside, is_absolute):
    version = add(live, live.root / inside)
    path = vault_in(live).records.record_path(version)
    record = json.loads(path.read_text())
    assert record["place"] == inside
    if is_absolute:
        path.write_text(json.dumps(record | {"place": version.place}))
    copy = copy_of(live)

    assert remove(copy).fault == ""

    assert vault_in(live).verify(version) == []
    assert list((copy.root / inside).glob("*/*")) == []


@pytest.mark.parametrize("outside", ["{tmp}/store", "{tmp}/disk/vault/chunks", "memory://{tmp}"])
def test_copy_defers_outside_deletions_until_confirmed(live, tmp_path, outside):
    place = outside.format(tmp=tmp_path)
    version = add(live, place)
    copy = copy_of(live)

    assert f"a copy of {live.root}" in remove(copy).fault
    assert not confirm_live(copy)
    add(copy, place, "other")
    vault_in(copy).sweep()
    assert vault_in(live).verify(version) == []

    shutil.rmtree(live.root)
    assert "new block" in vault_in(copy).sweep()[0].fault
    assert confirm_live(copy)
    assert vault_in(copy).sweep()[0].fault == ""
    assert len(vault_in(copy).verify(version)) == len(version.digests)


@pytest.mark.parametrize("place", ["north/vault/chunks", "store"])
def test_copy_made_during_add_keeps_live_chunks(live, tmp_path, place):
    version = add(live, tmp_path / place)
    copy = copy_of(live)
    shutil.rmtree(copy.vault / "sets")
    journal = ChunkJournal(copy.vault / "adding", version.place)
    journal.put(*version.digests)
    journal.close()

    vault_in(copy).sweep()

    assert vault_in(live).verify(version) == []


@pytest.mark.parametrize("linked", ["vault", "vault/chunks", "models"])
def test_copy_with_shared_link_is_refused(live, tmp_path, linked):
    add(live)
    live.models.mkdir()
    (live.root / linked).symlink_to(shutil.move(live.root / linked, tmp_path / "disk"))

    with pytest.raises(SettingsError, match="leads to that member's files"):
        require_own_stores(copy_of(live))
    require_own_stores(live)
    assert remove(live).fault == ""


def test_unmarked_copy_removes_nothing_from_linked_vault(live, tmp_path):
    version = add(live)
    (live.root / "live.json").unlink()
    live.vault.symlink_to(shutil.move(live.vault, tmp_path / "disk"))

    with pytest.raises(PermissionError, match="may be a copy"):
        remove(copy_of(live))
    assert vault_in(live).records.version("rows") == version


@pytest.mark.parametrize(("successor", "stays_live"), [("north", False), ("east", True)])
def test_renamed_folder_stays_live_until_replaced(live, tmp_path, successor, stays_live):
    renamed = Folder(live.root.rename(tmp_path / "renamed"))
    assert copy_notice(renamed) is None

    member_folder(live.root, successor)

    assert (copy_notice(renamed) is None) == stays_live


def test_restore_to_same_path_needs_confirmation(live):
    mark_restored(live, str(live.root))

    assert "may be a copy" in copy_notice(live)
