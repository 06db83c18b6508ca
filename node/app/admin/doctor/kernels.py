"""Reports whether averaging uses the optional C loops."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot

if TYPE_CHECKING:
    from node.base.ml.kernels.selection import Selection


def kernels(_snapshot: Snapshot) -> Iterator[Finding]:
    """The loops that a daemon of this installation selects when it starts."""
    # Imported here, because it loads NumPy.
    from node.base.ml.kernels.selection import SELECTED

    yield describe_loops(SELECTED)


def describe_loops(selection: "Selection") -> Finding:
    """Both versions give the same models, so only a faulty extension is worth a warning."""
    if selection.is_compiled:
        return Finding("loops", Severity.OK, "this installation averages with its C loops")
    message = "this installation averages with NumPy"
    if selection.fault is None:
        return Finding("loops", Severity.OK, f"{message}; the optional, faster C loops were not compiled")
    advice = "models are not affected, but averaging is slower; reinstall Lepton, and report a bug if this persists"
    return Finding("loops", Severity.WARNING, f"{message}, because its C loops failed: {selection.fault}", advice)
