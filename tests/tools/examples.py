"""Generates data in the formats of the public data sets that `docs/examples` uses, and copies an example."""

import csv
import inspect
import json
import random
import shutil
from importlib import import_module
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parents[2] / "docs" / "examples"
CUES = {
    "admiration": "brilliant",
    "amusement": "haha",
    "anger": "outrageous",
    "curiosity": "why",
    "gratitude": "thanks",
    "joy": "hooray",
    "love": "adore",
    "sadness": "alas",
}


def copy_example(name, parent):
    return Path(shutil.copytree(EXAMPLES / name, parent / name))


def write_comments(path, count):
    """Comments with two raters each. Each emotion has one word that signals it."""
    generator = random.Random(0)
    with path.open("w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(["text", "id", "rater_id", *CUES])
        for number in range(count):
            emotions = generator.sample(sorted(CUES), generator.randrange(4))
            words = [CUES[emotion] for emotion in emotions] + [f"word{generator.randrange(20)}" for _ in range(4)]
            generator.shuffle(words)
            for rater in range(2):
                writer.writerow([" ".join(words), f"c{number}", rater, *(int(label in emotions) for label in CUES)])


def write_instructions(path):
    """Questions about functions of the standard library, answered by the first lines of their docstrings."""
    rows = []
    for module in ("calendar", "heapq", "inspect", "math", "operator", "os.path", "shutil", "statistics"):
        for name, function in inspect.getmembers(import_module(module), inspect.isroutine):
            summary = (function.__doc__ or "").strip().partition("\n")[0]
            if not name.startswith("_") and summary.endswith(".") and len(summary) <= 60:
                rows.append({"instruction": f"What does {module}.{name} do?", "context": "", "response": summary})
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
