"""The ids that an exclusion passes on from a source to a data set that is derived from it. See docs/lineage.md."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from node.base.messages import Message
from node.base.spellings import match_names
from node.base.types import Digest
from node.core.permits.lineage import Ancestor
from node.edge.vault.exclusions import Exclusions, IdList


@dataclass(frozen=True, slots=True)
class Inherited:
    """What an exclusion from its sources means for a derived data set."""

    lists: tuple[IdList, ...] = ()
    seen: frozenset[tuple[str, str, str | None]] = frozenset()
    """See `Exclusions.seen`."""
    why_stopped: str = ""
    """Why the persons cannot be found in any of its versions, if so."""
    read_as: tuple[str, ...] = ()
    """The source's hints, if it has the source's format."""
    undecided: Mapping[Digest, str] = field(default_factory=dict)
    """The versions in which these lists could miss the persons, each with the reason."""


@dataclass(frozen=True, slots=True)
class Passed:
    """The ids that a command excludes from one data set, and that data set's new record."""

    lists: tuple[IdList, ...]
    exclusions: Exclusions


def inherited(ancestors: Sequence[Ancestor], excluded: Mapping[str, Passed]) -> Inherited:
    """For a joined data set. `excluded` is by `owner/name`."""
    lists = []
    seen: set[tuple[str, str, str | None]] = set()
    for ancestor in ancestors:
        if ancestor.data not in excluded or ancestor.linkage is not None:
            continue
        names = ancestor.names
        passed = excluded[ancestor.data]
        for given in passed.lists:
            own = next(iter(match_names([given.column], list(names))), None)
            if own is None:
                return Inherited(
                    why_stopped=Message.of("lacks that column of {name}", name=ancestor.data.partition("/")[2])
                )
            learned = {text: label for column, text, label in passed.exclusions.seen if column == given.column}
            seen |= {(names[own], text, None) for text, label in learned.items() if label is None}
            ids = given.ids
            if given.by == "codes" and own in ancestor.labelled:
                labels = {code: label for code, label in learned.items() if label is not None}
                ids = (*labels.values(), *(id_ for id_ in ids if id_ not in labels))
            lists.append(replace(given, column=names[own], ids=ids, by=""))
    return Inherited(tuple(dict.fromkeys(lists)), frozenset(seen))
