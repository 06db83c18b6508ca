"""Writes two months of labelled texts for five members, from the docstrings of Python's standard library.

Each member mostly has texts on one topic. `centre` has data only in February. February's files include January's.
"""

import ast
import csv
import random
import sysconfig
from collections.abc import Iterator
from pathlib import Path

MODULES = {
    "email": "email mailbox smtplib imaplib poplib",
    "files": "pathlib shutil tarfile zipfile tempfile os glob gzip bz2 lzma filecmp fileinput posixpath _pyio",
    "network": "asyncio http urllib socket socketserver ssl ftplib ipaddress",
    "numbers": "_pydecimal fractions numbers random statistics",
    "testing": "unittest doctest pdb bdb trace traceback timeit inspect",
}
MAIN_TOPICS = {"east": "email", "north": "files", "south": "network", "west": "testing", "centre": "numbers"}
MAIN_TEXTS = 48
OTHER_TEXTS = 12
RARE_TEXTS = 1  # Of the topic that centre brings.
WORDS_MIN = 6


def summaries(module: str) -> Iterator[str]:
    """The first paragraph of each docstring in a module or package."""
    path = Path(sysconfig.get_path("stdlib"), module)
    files = path.rglob("*.py") if path.is_dir() else [path.with_suffix(".py")]
    for file in files:
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                words = (ast.get_docstring(node) or "").partition("\n\n")[0].split()
                if len(words) >= WORDS_MIN:
                    yield " ".join(words)


def texts_per_month(member: str, topic: str) -> int:
    """How many new texts on a topic a member gets in each month."""
    if topic == MAIN_TOPICS[member]:
        return MAIN_TEXTS
    if topic == MAIN_TOPICS["centre"]:
        return RARE_TEXTS
    return OTHER_TEXTS


topics = {text: topic for topic, modules in MODULES.items() for name in modules.split() for text in summaries(name)}
texts = sorted(topics)
random.Random(0).shuffle(texts)
unused = {topic: [text for text in texts if topics[text] == topic] for topic in MODULES}

for member in MAIN_TOPICS:
    rows = []
    for month in ("january", "february"):
        for topic in MODULES:
            rows += [(unused[topic].pop(), topic) for _ in range(texts_per_month(member, topic))]
        if (member, month) == ("centre", "january"):
            continue
        Path(month).mkdir(exist_ok=True)
        with open(f"{month}/{member}.csv", "w", encoding="utf-8", newline="") as file:
            csv.writer(file).writerows([("text", "label"), *rows])
        print(f"{month}/{member}.csv: {len(rows)} rows, mostly on {MAIN_TOPICS[member]}")
