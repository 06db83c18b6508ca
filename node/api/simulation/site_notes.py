"""Says each note of a simulation once, with the sites that have it."""

from collections.abc import Iterable, Mapping

from node.base.messages import Message


def merged_notes(notes_by_site: Mapping[str, Iterable[str]]) -> list[str]:
    """`notes_by_site` has an entry for every site, even without notes."""
    sites_by_note: dict[str, list[str]] = {}
    for site, notes in notes_by_site.items():
        for note in dict.fromkeys(notes):
            sites_by_note.setdefault(note, []).append(site)
    merged: list[str] = []
    for note, sites in sites_by_note.items():
        where = "all sites" if 1 < len(sites) == len(notes_by_site) else ", ".join(sites)
        merged.append(Message(where, ": ", note))
    return merged
