"""Gives the stored titles and labels of permits their structure back, so that the dashboard can translate them."""

import re
from typing import Final

from node.app.text.words import word, words
from node.base.messages import Message, recognize

PERMIT_TITLES: Final = {
    "member": {"title-member": "organisation key {key} of {org}"},
    "rule": {
        "title-scheduled-rule": "automatic grants by {name}, version {number}, scheduled for height {height}",
        "title-rule": "automatic grants by {name}, version {number}",
    },
    "replica": {"title-replica": "encrypted replica of version {number}"},
    "proposal": {"title-proposal": "files of {name}"},
    "omission": {"title-omission": "queries on the other owners' tables of study {id}, without this member"},
    "offer": {"title-open-offer": "{amount} for all members"},
    "linkage": {
        "title-count": "count of {proposer} with {partner}",
        "title-deduplicate": "deduplicate of {proposer} with {partner}",
        "title-match": "match of {proposer} with {partner}",
    },
}
"""By the kind of permit, the templates of its titles. The journal stores a title as plain text."""
_FIXED_TITLES: Final = ("budget", "automatic", "key", "program")
_REPEATS: Final = "repeats of the "
_NUMBERED_LABEL: Final = re.compile(r"(line|data set|extension)( \d+)")
_NESTED_LABEL: Final = re.compile(r"(also confirms|requires) \((.+)\)")
_COLUMNS_LABEL: Final = re.compile(r"columns of (\S+)")


def described_title(title: str, kind: str) -> str:
    """The same text as the title of a permit of this kind. A name that a user chose stays plain."""
    if kind in _FIXED_TITLES or title == "never permitted":
        return word(title)
    if kind == "grant":
        return _grant_title(title)
    if kind == "repeat" and title.startswith(_REPEATS):
        return Message.of("repeats of the {linkage}", linkage=described_title(title.removeprefix(_REPEATS), "linkage"))
    return recognize(title, PERMIT_TITLES.get(kind, {}))


def described_label(label: str) -> str:
    """The same text as the label of a permit's term."""
    if match := _NUMBERED_LABEL.fullmatch(label):
        return Message(word(match[1]), match[2])
    if match := _NESTED_LABEL.fullmatch(label):
        return Message(word(match[1]), " (", described_label(match[2]), ")")
    if match := _COLUMNS_LABEL.fullmatch(label):
        return Message.of("columns of {data}", data=match[1])
    return word(label)


def _grant_title(title: str) -> str:
    operations, has_purpose, purpose = title.partition(" for ")
    if not has_purpose:
        return title
    if purpose == "any purpose":
        purpose = word(purpose)
    return Message.of("{operations} for {purpose}", operations=words(operations.split(", ")), purpose=purpose)
