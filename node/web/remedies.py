"""Turns the options that an approval's error suggests into choices, for an approver who has no terminal."""

import re
import shlex
from collections.abc import Collection
from typing import Final, NamedTuple

REMEDIES_MAX: Final = 200
# The dashboard translates these sentences; each needs an entry in its catalogues.
LABELS: Final = {
    "missing": "In column {column}, {value} means that the value is missing.",
    "real": "In column {column}, {value} is a real value.",
    "omit": "Take part without column {column}.",
    "include": "Use column {column}, which is not one that I left out before.",
    "drop_incomplete": "Leave out the rows that have no value in column {column}.",
    "drop_undeclared": "Leave out the rows with an unexpected value in column {column}.",
    "accept_range": "The values in column {column} are correct, although the job expects others.",
    "read_as": "Read the file as: {column}",
}
CHOICES: Final = {
    "jobs.approve": ("missing", "real", "accept_range", "read_as"),
    "studies.approve": tuple(name for name in LABELS if name != "accept_range"),
}
"""The arguments of each action that an approver can be offered."""
_FLAGS: Final = "|".join(name.replace("_", "-") for name in LABELS)
_OPTION: Final = re.compile(rf"""--({_FLAGS}) ((?:'[^'\n]*'|"'")+|(?!--)[\w@%+=:,./-]*[\w@%+=/-])""", re.ASCII)
_PLACEHOLDER: Final = re.compile(r".*=(VALUE|CODE|NAME|TEXT|CHARACTER)|if|or|names|value")


class Remedy(NamedTuple):
    """One item of a list argument of `approve`."""

    argument: str
    text: str

    @property
    def label(self) -> str:
        """An English format string, filled in from `facts`."""
        return LABELS[self.argument]

    @property
    def facts(self) -> dict[str, str]:
        """The column and the value."""
        column, _, value = self.text.rpartition("=") if self.argument in ("missing", "real") else (self.text, "", "")
        return {"column": column, "value": value}


def remedies_in(message: str, arguments: Collection[str] = LABELS) -> list[Remedy]:
    """The complete options in an error message that are among a method's `arguments`, grouped by column."""
    found = [Remedy(flag.replace("-", "_"), shlex.split(word)[0]) for flag, word in _OPTION.findall(message)]
    if "--omit if it has the same values" in message:
        found += [Remedy("include", remedy.text) for remedy in found if remedy.argument == "omit"]
    usable = [one for one in dict.fromkeys(found) if one.argument in arguments and not _PLACEHOLDER.fullmatch(one.text)]
    return sorted(usable, key=lambda remedy: tuple(remedy.facts.values()))[:REMEDIES_MAX]
