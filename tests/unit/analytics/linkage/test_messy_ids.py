"""The shapes of ids, and the kind that ignores how they are written."""

import random
import uuid

import pytest

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.ids import read_ids
from node.analytics.linkage.normalization import UnusableCellError, normalize
from node.ledger.contracts.linkages import IdKind
from node.tables import ReadAs, file_source
from node.tables.ids import find_persons
from node.web.i18n import Translations
from tests.tools.linkage import id_table
from tests.unit.analytics.linkage.test_ids import write

CLEAN = [f"QQ{100003 + at * 4217}C" for at in range(30)]
SPELLINGS = [
    "'QQ100003C",
    "qq 10 00 03 c",
    "QQ-100.003/C",
    "\u202dQQ100003C\u202c",
    "QQ\u00ad100\u200b003\u2060C\ufe0f",
    "\uff31\uff31100003\u00a0\u2013C",
    "\u00b4QQ100003C",
    '="QQ100003C"',
]


@pytest.fixture
def read(tmp_path):
    return lambda cells, kind: read_ids(file_source(write(tmp_path / "t.csv", id=cells)), ["id"], [kind])


@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("suffix", ["csv", "parquet"])
def test_loose_id_matches_and_opt_out_notices_each_spelling(tmp_path, spelling, suffix):
    source = file_source(write(tmp_path / f"t.{suffix}", id=[spelling, *CLEAN[1:]]))

    ids = read_ids(source, ["id"], [IdKind.LOOSE])
    matches = find_persons(source, "id", CLEAN[:1])

    assert (ids.by_row, ids.summary.notes) == (CLEAN, ())
    assert matches.is_listed[0] or "resemble excluded ones" in matches.notes[0]


def test_loose_id_keeps_the_safeguards_of_text():
    expected = {"7.0": "7", "'007": "007", "Müller": "MÜLLER", "\u200eN/A": None, "'NULL": None, "--/--": None}

    assert {cell: normalize(cell, IdKind.LOOSE, ReadAs()) for cell in expected} == expected
    with pytest.raises(UnusableCellError, match="lost digits"):
        normalize("'1.23E+15", IdKind.LOOSE, ReadAs())


def test_minority_shapes_are_counted_without_quoting_an_id(read):
    summary = read([*CLEAN, "QQ 123456 C", "QQ 123457 C", "\u202dQQ123458C"], IdKind.TEXT).summary

    assert summary.shapes == {"id": "AA999999A (30), AA 999999 A (2), □AA999999A (1)"}
    (warning,) = summary.notes
    assert "in 3 of 33 rows, first in row 31: AA 999999 A (2), □AA999999A (1)." in warning
    assert "COLUMN:loose" in warning
    assert "33 行中有 3 行" in Translations("zh").message(summary.model_dump()["notes"][0])


def test_loose_id_still_warns_of_lost_leading_zeros(read):
    warning = read(["12-34", "0235", "236"], IdKind.LOOSE).summary.notes[0]

    assert "1 of 3 rows, first in row 3: 999 (1)" in warning
    assert "3 行中有 1 行" in Translations("zh").message(warning)


def test_ids_with_many_shapes_warn_only_of_case_and_punctuation(read):
    generator = random.Random(0)
    ids = [str(uuid.UUID(int=generator.getrandbits(128))) for _ in range(50)]

    assert read(ids, IdKind.TEXT).summary.notes == ()
    assert "2 of 52 rows" in read([*ids, ids[0].upper(), ids[1].replace("-", "")], IdKind.TEXT).summary.notes[0]


def test_merged_ids_get_a_warning_but_repeated_ones_do_not(read):
    summary = read(["A1-23", "B100", "B100", "A12-3"], IdKind.LOOSE).summary

    assert summary.ids == 2
    assert "merges distinct values into 1 of its ids, in rows 1 and 4." in summary.notes[-1]
    assert "有 1 个标识符" in Translations("zh").message(summary.notes[-1])


@pytest.mark.tier("ci")
async def test_worker_skips_other_spellings_of_a_long_list_of_opt_outs(tmp_path):
    table = id_table(write(tmp_path / "t.csv", id=CLEAN), IdKind.LOOSE)
    excluded = ("qq-100003-c", *(f"ZZ{at:09}" for at in range(30_000)))
    worker = LinkageWorker(None)

    try:
        summary = await worker.load(table.model_copy(update={"excluded": {"id": excluded}}))
    finally:
        await worker.stop()

    assert (summary.ids, summary.missing) == (29, 1)
