"""Divides a CSV file among four members, keeping rows with the same id together: python split.py FILE."""

import csv
import hashlib
import sys
from collections import defaultdict
from pathlib import Path

MEMBERS = ("east", "north", "south", "west")

parts = defaultdict(list)
with open(sys.argv[1], encoding="utf-8-sig", newline="") as source:
    for row in csv.DictReader(source):
        digest = hashlib.sha256(row["id"].encode()).digest()
        parts[Path(MEMBERS[digest[0] % len(MEMBERS)], "test" if digest[1] % 4 == 0 else "train")].append(row)
for folder, rows in parts.items():
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "comments.csv", "w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, rows[0].keys())
        writer.writeheader()
        writer.writerows(rows)
