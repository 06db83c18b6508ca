"""Collects the faults of many crawls, each once."""

import re
from collections import defaultdict

from tests.tools.crawl.equivalence import ID

TEXT_CHARACTERS_MAX = 300


class Report:
    """Faults that differ only in ids, numbers and members are the same."""

    def __init__(self):
        self.faults = {}
        self.asked, self.unasked = set(), set()
        """The actions whose form led to a question, and those whose form acted at once."""

    def add(self, visitor, kind, text, page):
        # A text without a catalogue entry is usually also found as English.
        cause = "English" if kind == "no catalogue entry" else kind
        key = cause, re.sub(r"\d+", "0", ID.sub("ID", " ".join(text.split())))
        self.faults.setdefault(key, (visitor, kind, text, page))

    def __str__(self):
        """The faults by page, each with the first visitor that met it."""
        by_page = defaultdict(list)
        for visitor, kind, text, page in self.faults.values():
            shortened = re.sub(r"\b([0-9a-f]{8})[0-9a-f]{56}\b", r"\1", text)[:TEXT_CHARACTERS_MAX]
            by_page[ID.sub("ID", page)].append(f"  {kind} [{visitor}]: {shortened}")
        return "\n".join(line for page, lines in sorted(by_page.items()) for line in (page, *sorted(lines)))
