"""Cells as typed values, on a machine that has no time zones, as many container images."""

import random
import subprocess
import sys

import pyarrow as pa
import pytest

from node.tables import typed

pytestmark = pytest.mark.tier("ci")

WITHOUT_ZONES = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount -t tmpfs none /usr/share/zoneinfo && "$@"']
DAYS = """
import pyarrow as pa
from node.tables import typed
days, wrong = typed("date", pa.array(["2024-02-29", "2023-02-29"]))
print(days[0], wrong.to_pylist())
"""


def test_days_are_read_without_a_time_zone_database() -> None:
    try:
        subprocess.run([*WITHOUT_ZONES, "-", "true"], check=True, capture_output=True)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("this machine lets nobody mount, or has no time zones")

    done = subprocess.run([*WITHOUT_ZONES, "-", sys.executable, "-c", DAYS], capture_output=True, text=True, check=True)

    assert done.stdout == "2024-02-29 [False, True]\n"


@pytest.mark.parametrize("type_", [pa.decimal128(5, 1), pa.decimal128(38, 16), pa.decimal256(76, 20)])
def test_decimals_become_the_same_floats_as_their_text(type_) -> None:
    texts = [f"{tenths / 10:.1f}" for tenths in range(-1_000, 1_000)]

    numbers, _ = typed("number", pa.array(texts).cast(type_))

    assert numbers.to_pylist() == [float(text) for text in texts]


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["integer", "number"])
def test_a_number_is_read_the_same_whatever_else_is_in_its_column(kind):
    rng = random.Random(0)
    texts = ["".join(rng.choices("0123456789-./", [3] * 10 + [4, 4, 1], k=rng.randint(1, 4))) for _ in range(600)]
    texts += ["", "9" * 18, "9" * 19, "-" + "9" * 18, "9" * 300, "9" * 400, "0x10", "1e0005", "inf", "+1", " 1"]

    for text in texts:
        alone = typed(kind, pa.array(["word", text, None]).slice(1))
        beside_a_word = typed(kind, pa.array([text, None, "word"]))

        assert [part.to_pylist() for part in alone] == [part.to_pylist()[:2] for part in beside_a_word], text


@pytest.mark.parametrize(
    "text",
    ["2024-02-29", "2023-02-29", "2024-04-31", "2024-13-01", "2024-1-01", "20240101", "2024-01-01 00:00", "0000-01-01"],
)
def test_a_date_is_read_alike_beside_an_invalid_one(text: str) -> None:
    alone, beside = (typed("date", pa.array(cells)) for cells in ([text], [text, "soon"]))

    assert [part[0] for part in alone] == [part[0] for part in beside]
