"""Finds why a script would fail only in round 1: it lacks the job's metric, or uses what earlier releases lack.

The second test reads the source, because a draft does not run the script's loop. It misses a use under another name.
"""

import ast
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.base.sandbox.bundle import files_in
from node.learning.adapter.results import with_loss
from node.learning.script import torchrun
from node.learning.script.environment import ScriptError
from node.learning.script.layout import METRICS_SETTING, WORKING_FILES_SETTING, Layout
from node.learning.spec.job import JobSpec
from node.learning.spec.sums import SUMS_SINCE

FEATURES_SINCE: Final = 4
"""The first protocol version in which every member's daemon has them."""
NEWER_SINCE: Final = 5
"""The same for those in `_NEWER`."""
_ENDING: Final = "`end_with=`"
_KEEPING: Final = "`keep=`"
_EVALUATION: Final = "`lepton.is_evaluation()`"
_RANKS: Final = "`torch.distributed`"
_NEWER: Final = frozenset({_ENDING, _KEEPING, _EVALUATION, _RANKS})
_LOOPS: Final = ("rounds", "LightningCallback", "TrainerCallback")
_TYPE_OR_MODULE: Final = re.compile(r"(^|[\[( ])(\w+\.)*[A-Z]+[a-z]\w*($|[,)\]])|[\[( ]\w+(\.\w+)+[,)\]]")
"""Outside quotes: a class such as `nn.BatchNorm2d`, or an attribute in a list, such as `[model.head]`."""


def compatibility_note(spec: JobSpec, protocol: int) -> str:
    """A warning if some of the network's members may be unable to run the job's script. Raises `BundleError`."""
    if protocol >= NEWER_SINCE or spec.program is None or not spec.family.is_resident:
        return ""
    used = {"code that it opens as a file"} if spec.program.config.get(WORKING_FILES_SETTING) else set()
    if spec.program.config.get(torchrun.SETTING) == torchrun.REQUIRED:
        used.add(_RANKS)
    for name, text in files_in(spec.program.source).items():
        with suppress(SyntaxError, ValueError, RecursionError, MemoryError):
            nodes = ast.walk(ast.parse(text)) if name.endswith(".py") and "lepton" in text else ()
            used.update(feature for node in nodes if isinstance(node, ast.Call) for feature in _features_of(node))
    if protocol >= FEATURES_SINCE:
        used &= _NEWER
    if not used:
        return ""
    release = "0.6.0" if used & _NEWER else "0.5.0"
    return (
        f"Only members with Lepton {release} or later can run this script, because it uses {', '.join(sorted(used))}. "
        "At others it fails, possibly only in round 1. To see whether all have upgraded, run: lepton doctor"
    )


def require_protocol(spec: JobSpec, protocol: int) -> None:
    """Raise `ScriptError` if the job's script calls a function that release 0.5.0 lacks, but members may have that."""
    if protocol >= SUMS_SINCE or spec.program is None or not spec.family.is_resident:
        return
    if spec.sums or (spec.program.source and Layout.in_source(spec.program.source).same):
        raise ScriptError(
            f"lepton.{'sum' if spec.sums else 'same'} needs protocol version {SUMS_SINCE}, but the network has "
            f"{protocol}. Run `lepton network upgrade`, or put the values in the script as constants."
        )


def require_selection_metric(spec: JobSpec) -> None:
    """Raise `ValueError` if the job selects its model by a metric that the script did not return in its draft."""
    if spec.program is None or not spec.family.is_resident or not spec.holds_out or spec.claims_privacy:
        return
    returned = spec.program.config.get(METRICS_SETTING)
    if not isinstance(returned, tuple) or not returned:
        return
    if spec.selection.name in with_loss(dict.fromkeys(map(str, returned))):
        return
    raise ValueError(
        f"the job selects its best model by `{spec.selection.name}`, but the script's `evaluate` returned only "
        f"{', '.join(map(str, returned))}. Name one of these in [recipe], such as metric = "
        f'{{ name = "{returned[0]}", direction = "maximize" }}, or change the script and draft it again'
    )


def _features_of(call: ast.Call) -> Iterator[str]:
    name = getattr(call.func, "attr", None) or getattr(call.func, "id", None)
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    if name == "batches" and "steps_per_round" in keywords:
        yield "`lepton.batches`"
    if name == "LightningCallback" and "steps_per_round" in keywords:
        yield "`steps_per_round` in `LightningCallback`"
    if name == "data_path" and not call.args and not keywords:
        yield "`lepton.data_path()` without a default"
    if name in _LOOPS and "end_with" in keywords:
        yield _ENDING
    if name in _LOOPS and "keep" in keywords:
        yield _KEEPING
    if name == "is_evaluation":
        yield _EVALUATION
    if name in _LOOPS and "local" in keywords:
        yield "`local=`"
    if name in _LOOPS and "exclude" in keywords and _TYPE_OR_MODULE.search(ast.unparse(keywords["exclude"])):
        yield "types or modules in `exclude`"
