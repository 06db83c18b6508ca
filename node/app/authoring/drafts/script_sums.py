"""Finds what depends on a script's sums, by running it again with other totals."""

import json
import math
import random
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import safetensors.numpy

from node.base.messages import Message
from node.base.toml_text import to_toml
from node.learning.script.environment import ScriptError
from node.learning.script.layout import Layout
from node.learning.script.plan import Plan, sums_in
from node.learning.script.process import ScriptProcess
from node.learning.spec.sums import Sum, Values

CHANGES: Final = (2.0, 0.01, -0.01)
"""The relative changes to try, until the script accepts one. If a small one makes a variance negative, its opposite
does not."""

Start = Callable[[Mapping[str, str]], ScriptProcess]
"""Runs the script up to its loop, with these additional environment variables."""


@dataclass(frozen=True, slots=True)
class Trace:
    """A script's calls before its loop, and the tensors that it ended up with."""

    sums: tuple[Sum, ...]
    values: dict[str, Values]
    same: dict[str, str]
    shapes: dict[str, list[int]]
    parameters: dict[str, str]
    buffers: dict[str, str]
    """The digests of the tensors that must be equal at all members. Empty without sums."""

    @staticmethod
    def of(process: ScriptProcess) -> Trace:
        """Ask a script that has just reached its loop."""
        fields = json.loads(process.call({"do": "trace"})[1][0])
        return Trace(**{**fields, "sums": sums_in(fields["sums"])})


def buffers_from_sums(trace: Trace, start: Start, scratch: Path) -> list[str]:
    """The buffers that depend on a sum. Raises `ScriptError` if a shape or a parameter does."""
    if not trace.sums:
        return []
    probe = _with_other_totals(trace, start, scratch)
    if names := _changed(trace.shapes, probe.shapes):
        raise ScriptError(
            f"The shape of `{names[0]}` depends on lepton.sum, but the draft fixes all shapes before any sum is known. "
            "Write the size in the script, or give it as an argument."
        )
    if names := _changed(trace.same, probe.same):
        raise ScriptError(f"The value of lepton.same({names[0]!r}) depends on lepton.sum. Remove that check.")
    parameters = _changed(trace.parameters, probe.parameters)
    buffers = _changed(trace.buffers, probe.buffers)
    if not parameters and not buffers:
        return []
    # A tensor that also changes without other totals comes from a generator that has no seed.
    with _running(start, Plan(trace.sums, trace.values), scratch, "with the same totals") as process:
        repeat = Trace.of(process)
    if names := [name for name in parameters if repeat.parameters.get(name) == trace.parameters[name]]:
        raise ScriptError(
            f"The parameter `{names[0]}` depends on lepton.sum, but the draft fixes its initial value before any sum "
            "is known. Keep that value in a buffer (register_buffer), and apply it in `forward`."
        )
    return [name for name in buffers if repeat.buffers.get(name) == trace.buffers[name]]


def without_buffers(layout: Layout, initial: bytes, names: list[str]) -> tuple[Layout, bytes]:
    """The layout and initial model in which each member computes these buffers itself."""
    if not names:
        return layout, initial
    buffers = {name: text for name, text in layout.buffers.items() if name not in names}
    unaveraged = list(dict.fromkeys((*layout.unaveraged, *names)))
    tensors = {name: value for name, value in safetensors.numpy.load(initial).items() if name not in names}
    return replace(layout, buffers=buffers, unaveraged=unaveraged, from_sums=names), safetensors.numpy.save(tensors)


def sums_lines(trace: Trace) -> list[str]:
    """The lines of `[recipe.model]` that declare the sums."""
    entries = [
        f"    {{ name = {to_toml(one.name)}, shape = {list(one.shape)}, type = {to_toml(one.type)} }},"
        for one in trace.sums
    ]
    return ["sums = [", *entries, "]\n"] if entries else []


def sums_notes(trace: Trace, from_sums: list[str]) -> Iterator[str]:
    """What the proposer should know about the script's calls."""
    if trace.sums:
        yield Message.note(
            "sums-declared",
            "Before round 1, the job sums over all participants: {sums}.",
            sums=", ".join(one.describe() for one in trace.sums),
        )
    if from_sums:
        yield Message.finding(
            "buffers-from-sums",
            "Each member computes these buffers from the sums, so your values are not sent: {tensors}.",
            tensors=", ".join(from_sums),
        )
    if trace.same:
        yield Message.note(
            "same-declared",
            "The participants receive your values of lepton.same, and theirs must be equal: {names}.",
            names=", ".join(trace.same),
        )


def _with_other_totals(trace: Trace, start: Start, scratch: Path) -> Trace:
    errors = []
    for change in CHANGES:
        generator = random.Random(0)
        totals = {
            name: [_changed_by(value, change * generator.uniform(0.5, 1.5)) for value in values]
            for name, values in trace.values.items()
        }
        try:
            with _running(start, Plan(trace.sums, totals), scratch, "with made-up totals") as process:
                return Trace.of(process)
        except ScriptError as error:
            errors.append(error)
    raise ScriptError(
        "To find what depends on lepton.sum, the draft runs the script with made-up totals, but it fails with them. "
        f"No shape may depend on a total, and the script must not assert how totals relate. {errors[0]}"
    )


def _changed_by(value: int | float, change: float) -> int | float:
    """Each number gets its own factor, because a common one would cancel in a mean or a class weight."""
    if isinstance(value, int):
        step = math.ceil(abs(value * change))
        return value + int(math.copysign(step, value * change)) if value else 1
    return value * (1 + change) if value and math.isfinite(value) else abs(change)


@contextmanager
def _running(start: Start, plan: Plan, scratch: Path, how: str) -> Iterator[ScriptProcess]:
    print(f"lepton: running the script again {how}, to find what depends on lepton.sum", file=sys.stderr, flush=True)
    process = start(plan.write(scratch / "sums.json"))
    try:
        yield process
    finally:
        process.stop()


def _changed(first: Mapping[str, object], second: Mapping[str, object]) -> list[str]:
    return [name for name in {**first, **second} if first.get(name) != second.get(name)]
