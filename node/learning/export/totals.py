"""Writes the totals of a script's `lepton.sum` beside its exported state dict. This module must not import torch."""

from pathlib import Path

from node.base.atomic_files import atomic_write
from node.base.buffers.views import Buffer
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.sums import ExportedTotals


def export_totals(model: Buffer, out: Path) -> list[str]:
    """Write the totals of a model file that was exported to `out`, and say so, if it has any. Raises `OSError`."""
    preprocessing, _ = open_model(model)
    if (totals := read_preprocessing(preprocessing).sums) is None:
        return []
    sums = JobSpec.within(preprocessing).sums
    path = out.with_suffix(".sums.json")
    with atomic_write(path, mode=0o666) as file:
        file.write(ExportedTotals(sums=sums, values=totals.values).model_dump_json().encode())
    names = ", ".join(one.name for one in sums)
    return [
        f"The model needs the totals of lepton.sum ({names}), which are in {path}. Code that uses it must call "
        f"lepton.load_sums({path.name!r}) before lepton.sum."
    ]
