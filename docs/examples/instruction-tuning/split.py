"""Gives each of four members COUNT random lines of a JSON Lines file: python split.py FILE COUNT."""

import random
import sys
from pathlib import Path

MEMBERS = ("east", "north", "south", "west")

file, count = sys.argv[1:]
lines = random.Random(0).sample(Path(file).read_bytes().splitlines(), len(MEMBERS) * int(count))
for offset, member in enumerate(MEMBERS):
    Path(member).mkdir(exist_ok=True)
    Path(member, "instructions.jsonl").write_bytes(b"\n".join(lines[offset :: len(MEMBERS)]) + b"\n")
