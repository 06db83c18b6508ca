"""Key files: only the passphrase opens them, damage is told from a wrong passphrase, nobody else may read them."""

import hashlib
import os
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from node.app.folder.creation import create_member
from node.app.practice.processes import ProcessCluster
from node.base.crypto import Ed25519Signer
from node.base.types import OrgId
from node.edge.storage.errors import FileDamaged, FileExposed, FileMissing, NewerFormat, NoPassphrase, WrongPassphrase
from node.edge.storage.files import write_atomically
from node.edge.storage.identity import create_keys
from node.edge.storage.keyring import MemberKeys, load_member_keys, load_organisation_key
from node.edge.storage.keys import (
    KeyName,
    RandomPassphrase,
    change_passphrase,
    key_path,
    read_key,
    read_passphrase,
    wrap_archive_key,
    write_key,
)
from node.testing.cluster_member import ClusterMember
from tests.tools import cheap_keys

PASSPHRASE = "a long enough one"
SECRET = bytes(range(32))


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """One key file's bytes; tests that damage it write their own copy."""
    folder = tmp_path_factory.mktemp("key")
    write_key(folder, KeyName.NODE, SECRET, PASSPHRASE)
    return key_path(folder, KeyName.NODE).read_bytes()


def place(folder, content, name=KeyName.NODE):
    path = key_path(folder, name)
    path.parent.mkdir(mode=0o700)
    path.touch(mode=0o600)
    path.write_bytes(content)
    return path


def test_a_member_is_made_with_four_keys_and_a_card_that_names_them(tmp_path):
    card = create_keys(tmp_path / "a", OrgId("a"), ("a.example:7400",), PASSPHRASE, 1 << 45)

    keys = MemberKeys(load_member_keys(tmp_path / "a", PASSPHRASE))
    organisation = load_organisation_key(tmp_path / "a", PASSPHRASE, card.body.organisation_key)

    assert keys.signer(card.body.node_key) is not None
    assert [tls.certificate for tls in keys.tls] == [card.body.tls_certificate]
    assert keys.lacking(card.body) == []
    assert organisation.public_key == card.body.organisation_key
    assert len({card.body.organisation_key, card.body.node_key, card.body.data_key}) == 3
    folder = tmp_path / "a" / "keys"
    assert sorted(path.name for path in folder.iterdir()) == ["data.key", "node.key", "organisation.key", "tls.key"]
    assert (tmp_path / "a").stat().st_mode & 0o777 == folder.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o600}


def test_the_daemon_needs_no_organisation_key_and_keys_are_never_overwritten(tmp_path):
    card = create_keys(tmp_path, OrgId("a"), (), PASSPHRASE, 1 << 45)
    key_path(tmp_path, KeyName.ORGANISATION).unlink()

    load_member_keys(tmp_path, PASSPHRASE)
    with pytest.raises(FileMissing):
        load_organisation_key(tmp_path, PASSPHRASE, card.body.organisation_key)
    with pytest.raises(FileExistsError):
        write_key(tmp_path, KeyName.NODE, SECRET, PASSPHRASE)
    with pytest.raises(FileExistsError):
        create_keys(tmp_path, OrgId("a"), (), PASSPHRASE, 1 << 45)


def test_a_key_is_nowhere_in_its_file_and_two_files_of_one_key_differ(tmp_path, written):
    write_key(tmp_path, KeyName.NODE, SECRET, PASSPHRASE)

    assert SECRET not in written
    assert key_path(tmp_path, KeyName.NODE).read_bytes() != written
    assert read_key(tmp_path, KeyName.NODE, PASSPHRASE) == SECRET
    assert len(Ed25519Signer(SECRET).public_key) == 32


def test_a_wrong_passphrase_is_told_from_damage(tmp_path, written):
    place(tmp_path, written)

    with pytest.raises(WrongPassphrase, match="wrong passphrase"):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE + " ")
    with pytest.raises(NoPassphrase):
        read_key(tmp_path, KeyName.NODE, "")


def test_every_flipped_byte_and_every_cut_is_found(tmp_path, written):
    path = place(tmp_path, written)

    for at in range(len(written)):
        path.write_bytes(written[:at] + bytes([written[at] ^ 1]) + written[at + 1 :])
        with pytest.raises(FileDamaged, match="restore it from a backup"):
            read_key(tmp_path, KeyName.NODE, PASSPHRASE)
        path.write_bytes(written[:at])
        with pytest.raises(FileDamaged):
            read_key(tmp_path, KeyName.NODE, PASSPHRASE)
    path.write_bytes(bytes(100_000))
    with pytest.raises(FileDamaged, match="larger"):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE)


def rechecked(sealed: bytes) -> bytes:
    """What somebody would write who changes a file on purpose: the checksum is no secret."""
    return sealed + hashlib.sha256(sealed).digest()


@pytest.mark.parametrize("at", [24, 40, 52, 60, 80])
def test_a_change_on_purpose_does_not_open(tmp_path, written, at):
    sealed = written[:-32]
    place(tmp_path, rechecked(sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :]))

    with pytest.raises(WrongPassphrase, match="tampered with"):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE)


@pytest.mark.parametrize(
    ("at", "value", "words"),
    [
        (0, b"X", "not a key file"),
        (10, b"\x00", "not a key file"),
        (11, b"\x01", "a different key"),
        (12, b"\xff\xff\xff\xff", "out-of-range"),
        (12, b"\x00\x00\x00\x00", "out-of-range"),
        (16, b"\xff\xff\xff\xff", "out-of-range"),
        (20, b"\x00\x00\x00\x00", "out-of-range"),
    ],
)
def test_a_hostile_header_is_refused_before_any_work(tmp_path, written, at, value, words):
    sealed = written[:-32]
    place(tmp_path, rechecked(sealed[:at] + value + sealed[at + len(value) :]))

    with pytest.raises(FileDamaged, match=words):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE)


def test_an_intact_file_with_a_later_version_asks_for_a_newer_release(tmp_path, written):
    place(tmp_path, rechecked(written[:10] + b"\x02" + written[11:-32]))

    with pytest.raises(NewerFormat, match="install a newer Lepton"):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE)


def test_a_key_under_another_keys_name_is_refused(tmp_path, written):
    place(tmp_path, written, KeyName.DATA)

    with pytest.raises(FileDamaged, match="a different key"):
        read_key(tmp_path, KeyName.DATA, PASSPHRASE)


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o666])
def test_a_key_that_others_may_read_is_refused(tmp_path, written, mode):
    place(tmp_path, written).chmod(mode)

    with pytest.raises(FileExposed, match="chmod 600"):
        read_key(tmp_path, KeyName.NODE, PASSPHRASE)


def test_a_passphrase_comes_from_the_file_then_the_credential_then_the_prompt(tmp_path, monkeypatch):
    file, credentials = tmp_path / "p", tmp_path / "c"
    credentials.mkdir()
    write_atomically(file, b"from the file\n", mode=0o600)

    monkeypatch.delenv("CREDENTIALS_DIRECTORY", raising=False)
    assert read_passphrase(None, lambda: "typed") == "typed"
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(credentials))
    assert read_passphrase(None, lambda: "typed") == "typed"
    (credentials / "lepton-passphrase").write_text(" from systemd ")
    assert read_passphrase(None, lambda: "typed") == " from systemd "
    assert read_passphrase(file, lambda: "typed") == "from the file"


@pytest.mark.parametrize("mode", [0o640, 0o604])
def test_a_passphrase_that_others_may_read_is_refused_unless_a_service_manager_hands_it_over(
    tmp_path, monkeypatch, mode
):
    monkeypatch.delenv("CREDENTIALS_DIRECTORY", raising=False)
    file = tmp_path / "lepton-passphrase"
    write_atomically(file, b"words", mode=mode)

    with pytest.raises(FileExposed, match="chmod 600"):
        read_passphrase(file, None)
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))

    assert read_passphrase(file, None) == "words"
    assert read_passphrase(None, None) == "words"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives a file away")
def test_a_passphrase_that_another_user_lets_us_read_by_its_group_is_taken(tmp_path, monkeypatch):
    monkeypatch.delenv("CREDENTIALS_DIRECTORY", raising=False)
    file = tmp_path / "passphrase"
    write_atomically(file, b"words", mode=0o640)
    os.chown(file, 65_534, 0)

    assert read_passphrase(file, None) == "words"
    file.chmod(0o644)
    with pytest.raises(FileExposed, match="chmod o="):
        read_passphrase(file, None)


def test_a_change_of_the_passphrase_that_broke_off_is_finished_by_the_same_call(tmp_path):
    for name, generation in ((KeyName.NODE, 1), (KeyName.NODE, 2), (KeyName.DATA, 1)):
        write_key(tmp_path, name, SECRET, PASSPHRASE, generation)
    late = key_path(tmp_path, KeyName.DATA)
    before = late.read_bytes()

    assert change_passphrase(tmp_path, PASSPHRASE, "new") == 3
    # Files are replaced one after the other: so they stand where the last one was not reached.
    late.write_bytes(before)
    with pytest.raises(WrongPassphrase, match="reuse the new one"):
        change_passphrase(tmp_path, PASSPHRASE, "another")
    assert read_key(tmp_path, KeyName.DATA, PASSPHRASE) == SECRET
    assert change_passphrase(tmp_path, PASSPHRASE, "new") == 1

    assert read_key(tmp_path, KeyName.NODE, "new", 2) == read_key(tmp_path, KeyName.DATA, "new") == SECRET
    assert {path.stat().st_mode & 0o777 for path in late.parent.iterdir()} == {0o600}


def test_no_passphrase_is_told_by_its_source(tmp_path, monkeypatch):
    monkeypatch.delenv("CREDENTIALS_DIRECTORY", raising=False)
    empty, binary = tmp_path / "empty", tmp_path / "binary"
    write_atomically(empty, b"\n", mode=0o600)
    write_atomically(binary, b"\xff\xfe", mode=0o600)

    with pytest.raises(NoPassphrase, match="systemd credential"):
        read_passphrase(None, None)
    with pytest.raises(NoPassphrase, match="the prompt is empty"):
        read_passphrase(None, lambda: "")
    with pytest.raises(NoPassphrase, match="empty is empty"):
        read_passphrase(empty, None)
    with pytest.raises(NoPassphrase, match="UTF-8"):
        read_passphrase(binary, None)
    with pytest.raises(FileMissing):
        read_passphrase(tmp_path / "nowhere", lambda: "typed")


@pytest.mark.tier("ci")
@pytest.mark.timeout(120)
def test_keys_have_the_full_argon2_cost_and_several_threads_can_read_them_at_once(tmp_path, monkeypatch):
    for name, value in cheap_keys.PRODUCTION.items():
        monkeypatch.setattr(f"node.edge.storage.keys.{name}", value)
    write_key(tmp_path, KeyName.NODE, SECRET, PASSPHRASE)

    with ThreadPoolExecutor(4) as pool:
        keys = list(pool.map(lambda _: read_key(tmp_path, KeyName.NODE, PASSPHRASE), range(4)))

    assert keys == [SECRET] * 4
    memory_kib, passes, lanes = struct.unpack_from(">III", key_path(tmp_path, KeyName.NODE).read_bytes(), 12)
    assert (memory_kib, passes, lanes) == (64 << 10, 3, 4)


@pytest.fixture
def stretched(monkeypatch):
    """Parameters for people's passphrases that are quick, and yet differ from the smallest."""
    monkeypatch.setattr("node.edge.storage.keys._MEMORY_KIB", 64)
    return (64, 1, 1)


def costs(folder):
    return {struct.unpack_from(">III", key_path(folder, name).read_bytes(), 12) for name in KeyName}


def test_practice_and_test_members_have_unstretched_keys_under_256_random_bits(tmp_path, stretched):
    ProcessCluster(tmp_path, []).create("practice")
    ClusterMember(OrgId("test"), tmp_path / "test").write_keys()

    passphrases = {org: read_passphrase(tmp_path / org / "passphrase", None) for org in ("practice", "test")}

    assert len(set(passphrases.values())) == 2
    for org, passphrase in passphrases.items():
        assert len(bytes.fromhex(passphrase)) == 32
        assert costs(tmp_path / org) == {(8, 1, 1)}
        assert len(load_member_keys(tmp_path / org, passphrase)) == 3


def test_a_passphrase_from_a_file_is_stretched_even_if_it_was_once_generated(tmp_path, stretched):
    ProcessCluster(tmp_path, []).create("practice")
    file = tmp_path / "practice" / "passphrase"
    copied = read_passphrase(file, None)

    create_member(tmp_path / "real", "real", listen="127.0.0.1:1", addresses=(), passphrase_file=file, prompt=None)
    change_passphrase(tmp_path / "practice", copied, "0" * 64)

    assert costs(tmp_path / "real") == costs(tmp_path / "practice") == {stretched}
    assert struct.unpack_from(">III", wrap_archive_key(SECRET, copied), 12) == stretched


def test_a_random_passphrase_cannot_be_made_from_a_text():
    with pytest.raises(TypeError):
        RandomPassphrase("chosen by a person")
