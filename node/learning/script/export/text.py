"""Finds text in a model's files that may come from this member's data.

The data may be in any format, so this looks for what the job's own files, which every participant has, don't explain:

- a token of a vocabulary, or the name of a label;
- a phrase, because the settings that libraries add are single words;
- a long list, or a dict with an entry for each of many ids;
- in a configuration, a number with many digits, such as a mean, because people type short ones.
"""

import json
import math
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

FILE_BYTES_MAX: Final = 64 << 20
LIST_ITEMS_MAX: Final = 20
SEARCHES_MAX: Final = 2_000
"""Each reads all of the job's text. What would need more counts as foreign."""
TYPED_DIGITS_MAX: Final = 6
_SENTENCEPIECE_TOKEN: Final = re.compile(rb"(?s)\n.\n(.)(?=(.{1,64}))")
"""A piece in the protobuf of SentencePiece: its length, and what follows."""
_VOCABULARY_KEYS: Final = ("vocab", "content", "id2label")
_LIBRARY_TABLES: Final = ("weight_map", "added_tokens_decoder")
"""Transformers gives these an entry for each tensor or token."""
_SETTING: Final = re.compile(r"[a-z_]+")
_VOCABULARY_FILES: Final = ("vocab.*", "added_tokens.json")
_PHRASE: Final = re.compile(r"\w[,;:]?\s\w|[^\x00-\x7f]{8}")
_GENERATED: Final = re.compile(r"(?s).?|\d+|LABEL_\d+|<\S*>|\[\S*\]")
"""Characters, indices, default labels and special tokens."""


class PublicText:
    """The text that all of a job's participants have."""

    def __init__(self, contents: Iterable[bytes]) -> None:
        self._contents = list(contents)
        self._strings: set[str] = set()
        for content in self._contents:
            self._strings.update(map(str, _leaves(_parsed(content))))
            self._strings.update(_sentencepiece_tokens(content))

    def foreign_sample_in(self, file: Path) -> str:
        """Like `foreign_sample`, for a JSON or text file. Any other must be a copy of one of the job's."""
        if file.stat().st_size > FILE_BYTES_MAX:
            return f"more than {FILE_BYTES_MAX >> 20} MiB"
        content = file.read_bytes()
        # Transformers moves a chat template out of the tokenizer's configuration.
        if content in self._contents or content.decode(errors="replace") in self._strings:
            return ""
        if file.suffix == ".model":
            return "a vocabulary"
        if file.name == "merges.txt":
            return self.foreign_sample(content.decode(errors="replace").split())
        value = _parsed(content)
        is_vocabulary = any(map(file.match, _VOCABULARY_FILES))
        sample = self.foreign_sample(value, is_vocabulary=is_vocabulary)
        # A tokenizer's file has a score for each token.
        if not sample and file.match("*config*.json"):
            sample = self._computed_number(value)
        return sample

    def foreign_sample(self, value: Any, *, is_vocabulary: bool = False) -> str:
        """The first suspicious string in nested containers. Empty if there is none."""
        for searches, text in enumerate(self._suspects(value, is_vocabulary)):
            encoded = text.encode(errors="replace")
            if searches == SEARCHES_MAX or not any(encoded in content for content in self._contents):
                return text
        return ""

    def _computed_number(self, value: Any) -> str:
        numbers = [str(leaf) for leaf in _leaves(value) if isinstance(leaf, float) and _is_computed(leaf)]
        # Like tokens, they count even as single words.
        return self.foreign_sample(numbers, is_vocabulary=True)

    def _suspects(self, value: Any, is_vocabulary: bool, *, is_library_table: bool = False) -> Iterator[str]:
        if isinstance(value, dict):
            if not is_vocabulary and not is_library_table:
                yield from self._numbered_entries(value)
                yield from self._named_entries(value)
            for key, item in value.items():
                yield from self._suspects(key, is_vocabulary)
                is_optimizer_state = key == "state" and "param_groups" in value
                is_table = is_optimizer_state or key in _LIBRARY_TABLES
                yield from self._suspects(item, is_vocabulary or key in _VOCABULARY_KEYS, is_library_table=is_table)
        elif isinstance(value, list):
            if not is_vocabulary:
                yield from self._long_list(value)
            for item in value:
                yield from self._suspects(item, is_vocabulary)
        elif isinstance(value, bytes | bytearray):
            yield repr(value)
        elif isinstance(value, str) and self._is_new(value) and (is_vocabulary or _PHRASE.search(value)):
            yield value

    def _numbered_entries(self, entries: dict[str, Any]) -> Iterator[str]:
        """The entries, if many keys are numbers, such as ids or row numbers. A map of labels counts as a list."""
        if sum(key.isdigit() for key in entries) <= LIST_ITEMS_MAX:
            return
        labels = {item for item in entries.values() if isinstance(item, str)}
        if len(labels) > LIST_ITEMS_MAX and entries.keys() == set(map(str, range(len(entries)))):
            yield from self._long_list(list(entries.values()))
        else:
            yield repr(entries)

    def _named_entries(self, entries: dict[str, Any]) -> Iterator[str]:
        """The new keys, if there are many. Settings differ from ids: they are lowercase words, with mixed types."""
        keys = list(entries)
        types = {float if isinstance(item, int) else type(item) for item in entries.values() if item is not None}
        if len(types) > 1:
            keys = [key for key in keys if not _SETTING.fullmatch(key)]
        yield from self._long_list(keys)

    def _long_list(self, items: list[Any]) -> Iterator[str]:
        """Its new values, if it has many. Those of nested lists count too."""
        leaves = list(_leaves(items))
        if len(leaves) <= LIST_ITEMS_MAX:
            return
        values = list(map(str, leaves))
        if all(isinstance(leaf, int | float) for leaf in leaves):
            # An optimizer numbers its parameters. Predicted classes are few, and each of them is in any text.
            is_counting = all(second == first + 1 for first, second in pairwise(leaves))
            is_known = self._strings.issuperset(values) and not 1 < len(set(values)) <= LIST_ITEMS_MAX
            if not is_counting and not is_known:
                yield json.dumps(items)
            return
        new = list(dict.fromkeys(filter(self._is_new, values)))
        # A short list of settings, such as an optimizer's groups, has many values too.
        if len(items) > LIST_ITEMS_MAX and len(new) > LIST_ITEMS_MAX:
            yield from new

    def _is_new(self, text: str) -> bool:
        return text not in self._strings and not _GENERATED.fullmatch(text)


def _is_computed(number: float) -> bool:
    """Whether it has many digits. A reciprocal, such as an image processor's 1/255, counts as typed."""
    if not math.isfinite(number) or number.is_integer():
        return False
    is_short = float(f"{number:.{TYPED_DIGITS_MAX}g}") == number
    return not is_short and not (1 / number).is_integer()


def _sentencepiece_tokens(content: bytes) -> Iterator[str]:
    if content.startswith(b"\n"):
        for length, rest in _SENTENCEPIECE_TOKEN.findall(content):
            yield rest[: ord(length)].decode(errors="replace")


def _parsed(content: bytes) -> Any:
    """A JSON value, or else the lines."""
    with suppress(ValueError, RecursionError):
        return json.loads(content)
    return content.decode(errors="replace").split("\n")


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        yield from value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _leaves(item)
    else:
        yield value
