"""Rewrites the paths in a script's arguments, so that they work at every member."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from node.base.messages import Message
from node.learning.script.layout import DATA_PLACEHOLDER

_PATH_OPTION: Final = re.compile(r"(dir|directory|folder|path|root|(?<!pro)file)s?$", re.IGNORECASE)


def portable_arguments(
    arguments: Sequence[str], data: Sequence[Path], extra: Mapping[str, Path], sources: Mapping[str, str]
) -> tuple[list[str], list[str]]:
    """Replace paths to the data or to extra files with ones that work at every member. Also returns notes.

    A bare name, as in `--dataset digits`, may not be a path. It counts as one only if `data` spells it the same way.
    That is certain if the script, whose files are in `sources`, has no other way to find its data.
    """
    places = [*extra.items(), *((DATA_PLACEHOLDER, path.resolve()) for path in data)]
    words, notes = list(arguments), list[str]()
    doubts: list[str] = []
    for at, word in enumerate(arguments):
        option, equals, value = word.partition("=") if "=" in word and not os.path.exists(word) else ("", "", word)
        # Hydra's overrides may quote a value.
        quote = value[0] if equals and re.fullmatch(r"""(["']).+\1""", value) else ""
        value = value.removeprefix(quote).removesuffix(quote)
        if not value or not os.path.exists(value):
            continue
        path = Path(value).resolve()
        if (found := next((pair for pair in places if path.is_relative_to(pair[1])), None)) is None:
            continue
        flag = arguments[at - 1] if at and not equals and re.fullmatch("-[^=]+", arguments[at - 1]) else ""
        is_path = "/" in value or value in (".", "..") or (path.is_file() and "." in value)
        if found[0] == DATA_PLACEHOLDER and not is_path and not _PATH_OPTION.search(option or flag):
            shown = f"`{flag} {word}`" if flag else f"`{word}`"
            if Path(value) not in data:
                notes.append(
                    Message.finding(
                        "argument-kept",
                        "The argument {argument} stays as it is. If it is your data's path, write ./{value} in it.",
                        argument=shown,
                        value=value,
                    )
                )
                continue
            doubts.append(
                Message.finding(
                    "argument-replaced",
                    "in the argument {argument}, each member's data path replaces {value}. If it is a name and not a "
                    "path, keep it by giving --data as an absolute path. Otherwise, write ./{value} in the argument.",
                    argument=shown,
                    value=value,
                )
            )
        place, slash = Path(found[0], path.relative_to(found[1])).as_posix(), "/" if value.endswith("/") else ""
        words[at] = f"{option}{equals}{quote}{place}{slash}{quote}"
    has_other_way = any("data_path" in text and "lepton" in text for text in sources.values())
    if has_other_way or sum(DATA_PLACEHOLDER in word for word in words) > 1:
        notes += doubts
    return words, notes
