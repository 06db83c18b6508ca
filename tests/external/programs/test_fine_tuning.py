"""Types the fine-tuning tutorial on five daemons. The programs suite runs this file, because it downloads a model."""

import asyncio
import csv
from pathlib import Path

import pytest
import transformers

from node.app.practice.practice import stop_network
from tests.cluster.conftest import Site, assert_clean
from tests.tools.examples import copy_example
from tests.tools.manual import ROOT
from tests.tools.manual.reader import Reader
from tests.tools.manual.transcript import Transcript

pytestmark = pytest.mark.timeout(3600)

PAGE = ROOT / "docs" / "tutorials" / "fine-tuning.md"
TRAINING_S_MAX = 1500
"""`job watch` waits for five members that share two cores."""


def accuracy(model: Path, file: Path) -> float:
    with file.open(encoding="utf-8", newline="") as lines:
        rows = list(csv.DictReader(lines))
    classify = transformers.pipeline("text-classification", str(model))
    results = classify([row["text"] for row in rows], truncation=True, max_length=32)
    hits = [result["label"] == row["label"] for result, row in zip(results, rows, strict=True)]
    return sum(hits) / len(hits)


def test_two_months(tmp_path):
    folder = copy_example("text-classification", tmp_path)
    site = Site(folder, ())
    # A script gets new seeds in each run, so its scores vary.
    reader = Reader(site, Transcript(varying="loss|accuracy|score"), TRAINING_S_MAX)
    try:
        reader.type_page(PAGE)
    finally:
        site.stop()
        if (folder / "demo" / "genesis.json").exists():
            asyncio.run(stop_network(folder / "demo"))
        for command, output in reader.outputs:
            print(f"$ {command}\n{output}")

    logs = [*folder.glob("demo/*/daemon.log"), folder / "centre.log"]
    assert_clean({str(log): log.read_text() for log in logs})
    january = accuracy(folder / "january-model", folder / "february" / "centre.csv")
    february = accuracy(folder / "february-model", folder / "february" / "centre.csv")
    assert february > january, "February adds texts on the newcomer's topic"
