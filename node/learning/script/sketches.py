"""Compares the sketches that `frozen` makes of a script's frozen parameters. This module must not import torch."""

from dataclasses import dataclass
from typing import Final

from pydantic import TypeAdapter

from node.base.sandbox.bundle import files_in
from node.learning.program.loader import format_names
from node.learning.script.environment import ScriptError
from node.learning.script.layout import FROZEN_FILE, Layout

TOLERANCE: Final = 1e-4
TOLERANCE_16_BITS: Final = 1e-3
"""Both are shares of a tensor's norm."""


@dataclass(frozen=True, slots=True)
class Sketch:
    """What the members compare of one tensor."""

    identity: str
    """Its type and shape, and its digest if it has no `sums`."""
    norm: float = 0.0
    sums: tuple[float, ...] = ()

    def matches(self, drafted: Sketch) -> bool:
        """Whether the two tensors differ at most by rounding."""
        if self.identity != drafted.identity or len(self.sums) != len(drafted.sums):
            return False
        tolerance = TOLERANCE_16_BITS if "float16" in self.identity else TOLERANCE
        pairs = zip((self.norm, *self.sums), (drafted.norm, *drafted.sums), strict=True)
        return all(abs(own - other) <= tolerance * self.norm for own, other in pairs)


def differing_tensors(own: bytes, drafted: bytes) -> list[str]:
    """The names whose sketches don't match, or are in only one of the two files. Raises `ScriptError`."""
    here, there = _decode(own), _decode(drafted)
    same = {name for name in here.keys() & there.keys() if here[name].matches(there[name])}
    return [name for name in here | there if name not in same]


def require_same_frozen(own: bytes, drafted: bytes) -> None:
    """Raise `ScriptError` unless the sketches match. Call it if the digests differ. Either may be empty."""
    which = ""
    if own and drafted:
        names = differing_tensors(own, drafted)
        if not names:
            return
        which = f": {format_names(names)}"
    raise ScriptError(
        f"The script's frozen parameters differ from those in the drafted job{which}. Load them from a file that is "
        "given with --file, in the same type at every member. If the script computes them, as PiSSA, OLoRA and LoftQ "
        "do, the result can depend on the machine: compute them once, and save them in that file. If they depend on "
        "the data, keep them at each member with `exclude`. Then draft the job again."
    )


def changed_frozen(old_source: str, new_source: str) -> list[str] | None:
    """The frozen tensors that differ between two drafts by more than rounding. Raises `ScriptError`.

    None if their digests differ, and a draft has no sketches to explain why.
    """
    if Layout.in_source(old_source).frozen == Layout.in_source(new_source).frozen:
        return []
    old, new = (files_in(source).get(FROZEN_FILE) for source in (old_source, new_source))
    if not old or not new:
        return None
    return differing_tensors(new.encode(), old.encode())


def _decode(content: bytes) -> dict[str, Sketch]:
    try:
        return TypeAdapter(dict[str, Sketch]).validate_json(content)
    except ValueError as error:
        raise ScriptError(f"The program's {FROZEN_FILE} is invalid. Draft the job again.") from error
