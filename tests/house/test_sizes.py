"""A source file that grows too long is split by job."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GENERATED = ROOT / "node" / "_proto"
LINES_MAX = 500


def test_no_source_file_is_too_long():
    paths = [path for package in ("lepton", "node") for path in (ROOT / package).rglob("*.py")]
    lengths = {path: len(path.read_bytes().splitlines()) for path in paths if GENERATED not in path.parents}

    assert {str(path.relative_to(ROOT)): length for path, length in lengths.items() if length > LINES_MAX} == {}
