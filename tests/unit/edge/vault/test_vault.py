"""The vault on a real disk: what comes back, what is found, what an interruption leaves."""

import dataclasses
import json
import os
import shutil
import tracemalloc
from collections.abc import Iterator
from functools import partial
from hashlib import sha256
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pyarrow
import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from PIL import Image
from pyarrow import parquet

from node.base.types import Digest, OrgId, PublicKey
from node.edge.storage import PRIVATE_MODE, FileSealer, write_atomically
from node.edge.vault import (
    ChunkStorage,
    DuplicateVersion,
    Source,
    SourceRefused,
    Vault,
    VaultError,
    Version,
    VersionDamaged,
    VersionNotFound,
    chunks_root,
    open_source,
    records,
)
from node.edge.vault.chunks import CHUNK_BYTES, MANIFEST_BYTES_MAX, ChunkPosition, chunk_digest, seal_chunk
from node.edge.vault.records import Received
from node.edge.vault.sources import IMAGES, KINDS, SourceFile
from node.ledger.contracts import sharing

pytestmark = pytest.mark.tier("ci")

KEY = X25519PrivateKey.from_private_bytes(bytes(range(32)))
WORDS = {"label": "Rows", "purpose": "tests", "now_ms": 1_000}


def make_vault(folder: Path, key: X25519PrivateKey = KEY, *earlier: X25519PrivateKey) -> Vault:
    secrets = tuple(each.private_bytes_raw() for each in (key, *earlier))
    public = PublicKey(key.public_key().public_bytes_raw())
    write = partial(write_atomically, mode=PRIVATE_MODE)
    return Vault(folder / "vault", OrgId("ada"), secrets, public, FileSealer(*secrets), write)


def rows(folder: Path, count: int, name: str = "rows.csv") -> Path:
    path = folder / name
    path.write_text("a,b\n" + "".join(f"{number},x{number * 7919}\n" for number in range(count)))
    return path


def chunk_files(vault: Vault) -> list[Path]:
    return sorted(path for path in Path(vault.default_place).rglob("*") if path.is_file())


@pytest.mark.parametrize("count", [1, 40_000, 200_000])
def test_what_was_added_comes_back_byte_for_byte(tmp_path: Path, count: int) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, count)
    version = vault.add(open_source(data), "rows", **WORDS)
    (back,) = vault.extract(version, tmp_path / "back")
    assert back.read_bytes() == data.read_bytes()
    assert len(version.digests) == 2 + (data.stat().st_size - 1) // CHUNK_BYTES
    assert vault.verify(version) == []
    assert not any(b"x7919" in path.read_bytes() for path in chunk_files(vault))


def test_a_record_is_parsed_again_only_when_it_has_changed(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 3)), "rows", **WORDS)
    record = vault.records.record_path(version)
    assert vault.records.history() == [version]

    with patch.object(records, "read_object", wraps=records.read_object) as parse:
        unchanged = vault.records.history()
        record.write_text(record.read_text().replace('"tests"', '"other"'))
        changed = vault.records.history()

    assert (unchanged, changed) == ([version], [dataclasses.replace(version, purpose="other")])
    assert parse.call_count == 1


def test_a_version_whose_chunks_an_earlier_program_named_by_their_sha256_is_read(tmp_path: Path) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 200_000)
    added = vault.add(open_source(data), "rows", **WORDS)
    place = ChunkStorage(vault.default_place)
    sealed = [place.get(digest, MANIFEST_BYTES_MAX) for digest in added.digests]
    digests = tuple(Digest(sha256(chunk).digest()) for chunk in sealed)
    for digest, chunk, new in zip(digests, sealed, added.digests, strict=True):
        place.put(digest, chunk)
        place.delete(new)
    version = dataclasses.replace(added, digests=digests, root=chunks_root(list(digests)))
    (back,) = vault.extract(version, tmp_path / "back")
    assert back.read_bytes() == data.read_bytes()
    assert vault.verify(version) == []
    place.put(digests[1], sealed[1][:-1] + bytes([sealed[1][-1] ^ 1]))
    assert [problem.chunk for problem in vault.verify(version)] == [1]


def test_a_folder_of_images_keeps_its_files_and_labels(tmp_path: Path) -> None:
    for name in ("cat/1.png", "cat/2.png", "dog/1.jpg"):
        draw(tmp_path / "pets" / name, 900)
    vault = make_vault(tmp_path)
    version = vault.add(open_source(tmp_path / "pets"), "pets", **WORDS)
    vault.extract(version, tmp_path / "back")
    found = _contents(tmp_path / "back")
    assert found == _contents(tmp_path / "pets")
    assert [(column.name, column.type) for column in version.columns] == [("image", "image"), ("label", "string")]


def test_what_the_ledger_does_not_know_is_refused(tmp_path: Path) -> None:
    """Members of released versions refuse a kind that is new, and would fall out with those that take it."""
    with pytest.raises(SourceRefused, match="store its table as Parquet"):
        open_source(tmp_path / "the rows.xlsx")

    assert {*KINDS.values(), IMAGES} == sharing.KINDS | sharing.STATISTICAL_KINDS | {"xlsx"}


def draw(path: Path, side: int = 8) -> None:
    """An image of noise, which no format makes much smaller."""
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.frombytes("L", (side, side), np.random.default_rng(side).bytes(side * side)).save(path)


def test_damaged_images_are_named_before_anything_is_published(tmp_path: Path) -> None:
    for name in ("whole.png", "cut.png", "cut.jpg", "whole.jpg"):
        draw(tmp_path / name)
    for name in ("cut.png", "cut.jpg"):
        content = (tmp_path / name).read_bytes()
        (tmp_path / name).write_bytes(content[: len(content) * 2 // 3])
    (tmp_path / "text.png").write_text("no picture")
    (tmp_path / "empty.gif").touch()
    with pytest.raises(SourceRefused, match=r"4 of 6 .*cut\.jpg \(damaged.*cut\.png \(damaged.*empty.*text\.png"):
        open_source(tmp_path)


def test_a_folder_of_images_is_added_whole_or_not_at_all(tmp_path: Path) -> None:
    for name in ("elsewhere/1.png", "pets/cat/1.png"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_bytes(b"x")
    (tmp_path / "pets" / "dog").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(SourceRefused, match="dog is a symlink"):
        open_source(tmp_path / "pets")
    (tmp_path / "pets" / "dog").unlink()
    (tmp_path / "pets" / os.fsdecode(b"caf\xe9.png")).write_bytes(b"x")
    with pytest.raises(SourceRefused, match="not UTF-8: rename"):
        open_source(tmp_path / "pets")


def test_kinds_and_columns(tmp_path: Path) -> None:
    parquet.write_table(pyarrow.table({"n": [1], "t": ["x"]}), tmp_path / "t.parquet")
    np.savez(tmp_path / "a.npz", left=np.zeros((2, 3), np.float32))
    (tmp_path / "l.jsonl").write_text('{"a": 1, "b": null}\n\n{"a": 2.5, "b": "x"}\n\n')
    found = {name: open_source(tmp_path / name) for name in ("t.parquet", "a.npz", "l.jsonl")}
    assert [(c.name, c.type) for c in found["t.parquet"].columns] == [("n", "int64"), ("t", "string")]
    assert [(c.name, c.type) for c in found["a.npz"].columns] == [("left", "float32[2,3]")]
    assert [(c.name, c.type) for c in found["l.jsonl"].columns] == [("a", "double"), ("b", "string")]


@pytest.mark.parametrize(
    ("name", "content", "words"),
    [
        ("a.csv", b"", "empty"),
        ("a.doc", b"x", "unsupported file type"),
        ("a.parquet", b"PAR1 not", "not a valid Parquet"),
        ("a.jsonl", b"[1]\n", "has no rows"),
        ("a.jsonl", b"{\n", "has no rows"),
        ("a.npz", b"PK no", "not a valid NPZ"),
        ("a.csv", b"a,b\n", "no rows"),
        ("a.csv", b"age,sex\n30,f\n41\n", "row 2: 1 cell; the header has 2"),
        ("a.csv", b'age,sex\n30,f\n41,"f\n52,m\n', "row 2: an unclosed quote"),
        ("a.csv", b"age,name\n30,J\x81rg\n", "Save it as UTF-8"),
        ("a.csv", b"30,f\n41,m\n", "no header row"),
        ("pets/notes.txt", b"x", "not an image"),
        ("pets/._a.png", b"x", "hidden"),
        (".a.csv", b"a\n1\n", "hidden"),
    ],
)
def test_what_cannot_be_added_is_refused_in_words(tmp_path: Path, name: str, content: bytes, words: str) -> None:
    path = tmp_path / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(content)
    given = path.parent if "/" in name else path
    with pytest.raises(SourceRefused, match=words):
        open_source(given)


def test_types_are_those_of_all_rows(tmp_path: Path) -> None:
    (tmp_path / "late.csv").write_text("dose,words\n" + f"1,{'x' * 500}\n" * 9_000 + "1.5,x\n")
    assert [column.type for column in open_source(tmp_path / "late.csv").columns] == ["double", "string"]


def test_a_large_file_of_which_no_row_fits_is_refused_without_having_all_of_it_in_memory(tmp_path: Path) -> None:
    path = tmp_path / "rows.csv"
    path.write_text("age,words,sex\n" + f"30,{'x' * 90}\n" * 200_000)
    tracemalloc.start()
    try:
        with pytest.raises(SourceRefused, match="more than 10000 unreadable rows"):
            open_source(path)
        assert tracemalloc.get_traced_memory()[1] < path.stat().st_size / 2
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("name", ["a.npz", "a.parquet"])
def test_a_damaged_file_is_refused_unless_its_content_is_intact(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    if name == "a.npz":
        # Longer than one read of its header, so that the checksum at its end is not verified by chance.
        np.savez_compressed(path, x=np.arange(2000) % 7)
    else:
        parquet.write_table(pyarrow.table({"a": range(10)}), path, write_page_checksum=True)

    def content() -> object:
        if name == "a.parquet":
            return parquet.read_table(path).to_pydict()
        with path.open("rb") as file:
            return {key: array.tolist() for key, array in np.load(file).items()}

    whole, original = path.read_bytes(), (open_source(path).columns, content())
    refusals = []
    for at in range(len(whole)):
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 0xFF,)) + whole[at + 1 :])
        try:
            columns = open_source(path).columns
        except SourceRefused as error:
            refusals.append(str(error))
        else:
            # Such as a timestamp or the writer's name, which no checksum covers.
            assert (columns, content()) == original, f"damage at byte {at} was accepted"

    assert len(refusals) > len(whole) / 2
    assert all(name in refusal for refusal in refusals)


def test_arrays_of_python_objects_are_refused_unread(tmp_path: Path) -> None:
    np.savez(tmp_path / "a.npz", evil=np.array([{"a": 1}], dtype=object))
    with pytest.raises(SourceRefused, match="Python objects"):
        open_source(tmp_path / "a.npz")


def test_the_same_data_are_known_again_and_leave_nothing_behind(tmp_path: Path) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 10)
    vault.add(open_source(data), "rows", **WORDS)
    before = chunk_files(vault)
    with pytest.raises(DuplicateVersion, match="version 1 of rows"):
        vault.add(open_source(data), "rows", **WORDS)
    assert chunk_files(vault) == before
    assert vault.records.names() == ["rows"]


def test_versions_have_keys_of_their_own_and_a_history(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    first = vault.add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    second = vault.add(open_source(rows(tmp_path, 11)), "rows", **WORDS)
    vault.remove(first)
    third = vault.add(open_source(rows(tmp_path, 12)), "rows", **WORDS)
    assert [version.number for version in vault.records.versions("rows")] == [2, 3]
    assert vault.verify(second) == vault.verify(third) == []
    with pytest.raises(VersionNotFound, match=r"no version 1 of rows \(available: 2, 3\)"):
        vault.records.version("rows", 1)
    assert len({first.sealed_key, second.sealed_key, third.sealed_key}) == 3


def test_removing_the_newest_version_does_not_give_its_number_again(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    vault.remove(vault.add(open_source(rows(tmp_path, 10)), "rows", **WORDS))
    assert vault.add(open_source(rows(tmp_path, 11)), "rows", **WORDS).number == 2


def test_every_damaged_chunk_is_named_and_the_rest_is_not_touched(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 200_000)), "rows", **WORDS)
    whole = vault.add(open_source(rows(tmp_path, 5)), "others", **WORDS)
    place = Path(vault.default_place)
    changed, missing = (version.digests[index].hex() for index in (1, 2))
    path = place / changed[:2] / changed
    path.write_bytes(bytes((path.read_bytes()[0] ^ 1,)) + path.read_bytes()[1:])
    (place / missing[:2] / missing).unlink()
    problems = vault.verify(version)
    assert [problem.chunk for problem in problems] == [1, 2]
    assert "modified" in problems[0].reason
    assert "missing" in problems[1].reason
    assert vault.verify(whole) == []


def test_chunks_do_not_open_at_another_place(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 200_000)), "rows", **WORDS)
    head, first, second, *rest = version.digests
    swapped = dataclasses.replace(version, digests=(head, second, first, *rest))
    cut = dataclasses.replace(version, digests=version.digests[:-1])
    assert [problem.chunk for problem in vault.verify(swapped)] == [1, 2]
    assert [problem.chunk for problem in vault.verify(cut)] == [len(cut.digests) - 1]


def test_a_record_that_was_changed_is_found(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    vault.add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    (listed,) = (tmp_path / "vault").rglob("*.chunks")
    listed.write_bytes(listed.read_bytes()[:-32] + bytes(32))
    with pytest.raises(VersionDamaged, match="does not match its Merkle root"):
        vault.records.version("rows")
    (record,) = (tmp_path / "vault").rglob("*.json")
    for damaged in (json.dumps({"id": 1}), "[]", "[" * 100_000):
        record.write_text(damaged)
        with pytest.raises(VersionDamaged, match="cannot be read"):
            vault.records.version("rows")


def test_a_record_that_was_changed_hides_no_other_version(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    first, second = (vault.add(open_source(rows(tmp_path, count)), "rows", **WORDS) for count in (10, 11))
    (tmp_path / "vault" / "sets" / "rows" / "000001.json").write_text("{}")
    assert vault.records.find("rows", first.root) is None
    assert vault.records.find("rows", second.root) == second
    assert [vault.records.free_number("rows", number) for number in (1, 2, 3)] == [1, 3, 3]


def test_a_damaged_record_stops_neither_adding_nor_removing(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    lost, whole = (vault.add(open_source(rows(tmp_path, count)), f"rows-{count}", **WORDS) for count in (10, 11))
    (tmp_path / "vault" / "sets" / lost.name / "000001.json").write_text("{}")

    again = vault.add(open_source(rows(tmp_path, 10)), lost.name, **WORDS)
    left = vault.remove(whole)
    assert (again.number, left.deleted) == (2, 0)
    assert "the record of version 1 of rows-10 cannot be read" in left.fault
    assert len(chunk_files(vault)) == len((*lost.digests, *whole.digests, *again.digests))

    _, (damage,) = vault.look()
    assert vault.remove_damaged(damage).deleted == len(lost.digests)
    vault.sweep()
    assert vault.look() == ([again], [])
    assert vault.verify(again) == []
    assert len(chunk_files(vault)) == len(again.digests)


def test_another_data_key_does_not_open_and_a_renewed_one_does(tmp_path: Path) -> None:
    version = make_vault(tmp_path).add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    other = X25519PrivateKey.generate()
    with pytest.raises(VersionDamaged, match="none of this member's data keys"):
        make_vault(tmp_path, other).verify(version)
    renewed = make_vault(tmp_path, other, KEY)
    assert renewed.verify(version) == []
    with pytest.raises(DuplicateVersion):
        renewed.add(open_source(rows(tmp_path, 10)), "rows", **WORDS)


def test_an_interrupted_adding_leaves_no_version_and_is_swept(tmp_path: Path) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 200_000)
    looked = open_source(data)
    longer = dataclasses.replace(looked, files=(SourceFile(data.name, data.stat().st_size + 1),))
    with pytest.raises(SourceRefused, match="changed while it was being read"):
        vault.add(longer, "rows", **WORDS)
    assert chunk_files(vault) == []
    assert vault.records.names() == []
    stray = Path(vault.default_place) / "ab" / ("ab" * 32 + ".draft")
    stray.parent.mkdir(parents=True, exist_ok=True)
    stray.write_bytes(b"left by a process that was killed")
    version = vault.add(looked, "rows", **WORDS)
    assert len(chunk_files(vault)) == len(version.digests)


@pytest.mark.tier("release")
@pytest.mark.parametrize("place", [None, "elsewhere"])
def test_an_adding_that_is_interrupted_at_its_very_end_keeps_what_its_record_names(
    tmp_path: Path, place: str | None
) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 200_000)
    where = {} if place is None else {"place": str(tmp_path / place)}

    def interrupted(path: Path, content: bytes) -> None:
        write_atomically(path, content, mode=PRIVATE_MODE)
        if path.suffix == ".json":
            raise KeyboardInterrupt

    secret = KEY.private_bytes_raw()
    public = PublicKey(KEY.public_key().public_bytes_raw())
    ended = Vault(tmp_path / "vault", OrgId("ada"), (secret,), public, FileSealer(secret), interrupted)
    with pytest.raises(KeyboardInterrupt):
        ended.add(open_source(data), "rows", **where, **WORDS)
    with pytest.raises(DuplicateVersion):
        vault.add(open_source(data), "rows", **where, **WORDS)
    assert vault.verify(vault.records.version("rows")) == []


def test_an_adding_under_another_name_of_the_folder_keeps_what_is_there(tmp_path: Path) -> None:
    (tmp_path / "member").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "member")
    vault = make_vault(tmp_path / "member")
    first = vault.add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    for number, name in enumerate(("link", "member/../member"), start=11):
        make_vault(tmp_path / name).add(open_source(rows(tmp_path, number)), "rows", **WORDS)
    assert vault.verify(first) == []


def test_a_vault_that_was_moved_is_read_and_added_to_where_it_is(tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    make_vault(tmp_path / "old").add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    (tmp_path / "old").rename(tmp_path / "new")
    vault = make_vault(tmp_path / "new")
    vault.add(open_source(rows(tmp_path, 11)), "rows", **WORDS)
    assert [vault.verify(version) for version in vault.records.versions("rows")] == [[], []]


def test_an_adding_beside_another_is_refused_and_harms_neither(tmp_path: Path) -> None:
    vault, other = make_vault(tmp_path), make_vault(tmp_path)
    refused: list[str] = []

    def beside(count: int) -> None:
        with pytest.raises(VaultError) as caught:
            other.add(open_source(rows(tmp_path, 5, "few.csv")), "few", **WORDS)
        refused.append(str(caught.value))

    version = vault.add(open_source(rows(tmp_path, 10)), "rows", progress=beside, **WORDS)
    assert "another command" in refused[0]
    assert vault.verify(version) == []


def test_chunks_in_another_place_by_url(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 10)), "rows", place="memory://elsewhere/ada", **WORDS)
    assert chunk_files(vault) == []
    assert vault.verify(version) == []
    vault.remove(version)
    assert [problem.chunk for problem in vault.verify(version)] == [0, 1]


@pytest.mark.parametrize(
    "manifest",
    [
        b"[" * 100_000,
        b'[["rows.csv", 1e999]]',
        b'[["rows.csv", 1000000000000]]',
        b'[["rows.csv", -1], ["more.csv", 10]]',
    ],
    ids=["deep", "endless", "larger than the ledger says", "less than nothing"],
)
def test_a_manifest_that_its_owner_made_to_harm_is_refused(tmp_path: Path, manifest: bytes) -> None:
    """What was fetched is opened in the daemon's memory, of which the ledger's size is the bound."""
    vault, data = make_vault(tmp_path), rows(tmp_path, 1)
    version = vault.add(open_source(data), "rows", **WORDS)
    assert version.plain_bytes == 9
    sealed = seal_chunk(AESGCM(vault.key_of(version)), ChunkPosition(version.data, version.id, 0, False), manifest)
    ChunkStorage(version.place).put(chunk_digest(sealed), sealed)
    harmful = dataclasses.replace(version, digests=(chunk_digest(sealed), *version.digests[1:]))

    with pytest.raises(VersionDamaged, match="manifest"):
        vault.open(harmful)


def test_a_place_is_known_from_any_folder(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    vault.add(open_source(rows(tmp_path, 10)), "rows", place=os.path.relpath(tmp_path / "else"), **WORDS)
    version = vault.records.version("rows")
    assert Path(version.place).is_absolute()
    assert Path(version.place).samefile(tmp_path / "else")


def test_a_manifest_cannot_lead_out_of_the_folder(tmp_path: Path) -> None:
    data = rows(tmp_path, 3)
    evil = Source(data, "csv", (SourceFile("../rows.csv", data.stat().st_size),), open_source(data).columns)

    class Renamed(Source):
        def pieces(self, size: int) -> Iterator[bytes]:
            yield data.read_bytes()

    vault = make_vault(tmp_path)
    version = vault.add(Renamed(evil.root, evil.kind, evil.files, evil.columns), "rows", **WORDS)
    with pytest.raises(VersionDamaged, match="outside"):
        vault.extract(version, tmp_path / "back")


def resealed(vault: Vault, version: Version, *chunks: bytes) -> Version:
    """The version with a manifest and data of its owner's own making."""
    key, digests = AESGCM(vault.key_of(version)), []
    for index, plain in enumerate(chunks):
        sealed = seal_chunk(key, ChunkPosition(version.data, version.id, index, index == len(chunks) - 1), plain)
        digests.append(chunk_digest(sealed))
        ChunkStorage(version.place).put(digests[-1], sealed)
    return dataclasses.replace(version, digests=tuple(digests))


@pytest.mark.parametrize("name", ["a\\u0000b", "\\ud800"])
def test_a_name_that_no_file_can_have_is_refused_in_words(tmp_path: Path, name: str) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 1)), "rows", **WORDS)
    harmful = resealed(vault, version, f'[["{name}", 9]]'.encode(), b"a,b\n0,x0\n")
    with pytest.raises(VersionDamaged, match="has an invalid name"):
        vault.extract(harmful, tmp_path / "back")


@pytest.mark.parametrize(
    "name", [".bash_profile", ".rows.csv", "rows.sh", "rows.png", "folder/rows.csv", ".config/rows.csv"]
)
def test_another_member_names_no_file_that_is_hidden_or_of_another_kind(tmp_path: Path, name: str) -> None:
    vault = make_vault(tmp_path)
    own = vault.add(open_source(rows(tmp_path, 1)), "rows", **WORDS)
    received = Received(Digest(bytes(32)), Digest(bytes(32)), "download")
    named = resealed(vault, dataclasses.replace(own, received=received), f'[["{name}", 9]]'.encode(), b"a,b\n0,x0\n")

    with pytest.raises(VersionDamaged, match="ask its owner to rename"):
        vault.extract(named, tmp_path / "back")

    assert not (tmp_path / "back").exists()


def test_chunks_of_other_sizes_than_the_first_end_in_words(tmp_path: Path) -> None:
    """The daemon reads what it has received so, for a training job."""
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 1)), "rows", **WORDS)
    harmful = resealed(vault, version, b'[["rows.csv", 9]]', b"a", b",b", b"\n0,x0\n")
    with pytest.raises(VersionDamaged, match="inconsistent chunk sizes"), vault.open(harmful) as file:
        file.read()


def test_what_breaks_off_on_its_way_out_leaves_no_file_that_looks_whole(tmp_path: Path) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 400_000)
    version = vault.add(open_source(data), "rows", **WORDS)
    place, last = ChunkStorage(vault.default_place), version.digests[-1]
    sealed = place.get(last, MANIFEST_BYTES_MAX)
    place.delete(last)
    extracted: list[int] = []
    with pytest.raises(VersionDamaged):
        vault.extract(version, tmp_path / "back", extracted.append)
    assert extracted, "some of it was written"
    assert _contents(tmp_path / "back") == {}

    place.put(last, sealed)
    (back,) = vault.extract(version, tmp_path / "back")
    assert back.read_bytes() == data.read_bytes()
    with pytest.raises(FileExistsError, match="already exists"):
        vault.extract(version, tmp_path / "back")


def _contents(folder: Path) -> dict[str, bytes]:
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_a_link_that_waits_in_the_folder_is_not_written_through(tmp_path: Path) -> None:
    vault, back = make_vault(tmp_path), tmp_path / "back"
    version = vault.add(open_source(rows(tmp_path, 1)), "rows", **WORDS)
    back.mkdir()
    (back / ".rows.csv.partial").symlink_to(tmp_path / "foreign")

    vault.extract(version, back)

    assert not (tmp_path / "foreign").exists()


def test_a_lock_that_links_elsewhere_is_refused_and_what_it_leads_to_stays(tmp_path: Path) -> None:
    vault, foreign = make_vault(tmp_path), tmp_path / "foreign"
    foreign.write_text("another's")
    (tmp_path / "vault").mkdir()
    (tmp_path / "vault" / "lock").symlink_to(foreign)

    with pytest.raises(OSError, match="vault/lock"):
        vault.add(open_source(rows(tmp_path, 1)), "rows", **WORDS)

    assert foreign.read_text() == "another's"


def test_a_file_is_read_in_place_also_from_its_end(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    table = pyarrow.table({"n": np.random.default_rng(1).integers(0, 2**62, 800_000)})
    parquet.write_table(table, tmp_path / "t.parquet", row_group_size=100_000)
    version = vault.add(open_source(tmp_path / "t.parquet"), "t", **WORDS)
    assert len(version.digests) > 3
    with vault.open(version) as file:
        assert parquet.read_table(file).equals(table)
        file.seek(CHUNK_BYTES - 3)
        assert file.read(6) == (tmp_path / "t.parquet").read_bytes()[CHUNK_BYTES - 3 :][:6]
    chunk_files(vault)[0].write_bytes(b"changed")
    with pytest.raises(VersionDamaged), vault.open(version) as file:
        file.read()


def test_received_version_is_extracted_and_removed(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    own = vault.add(open_source(rows(tmp_path, 10)), "rows", **WORDS)
    place = vault.received(OrgId("ada")).home
    shutil.copytree(vault.default_place, place)
    received = Received(Digest(bytes(32)), Digest(bytes(32)), "download")
    vault.received(OrgId("ada")).keep(dataclasses.replace(own, place=place, received=received))
    (found,) = vault.all_received()
    assert found.received == received
    assert vault.verify(found) == []
    assert vault.extract(found, tmp_path / "back")
    vault.remove(found)
    assert vault.all_received() == []
    assert vault.verify(own) == []


def test_names_with_an_owner_mean_what_was_received(tmp_path: Path) -> None:
    vault = make_vault(tmp_path)
    assert vault.records_of("rows")[0] is vault.records
    assert vault.records_of("ada/rows")[0] is vault.records
    with pytest.raises(VersionNotFound, match="has no data set 'rows' from bob"):
        vault.records_of("bob/rows")[0].version("rows")
    with pytest.raises(VersionNotFound, match="OWNER/NAME"):
        vault.records_of("../x/rows")
