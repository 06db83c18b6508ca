"""Writes a simulation's result in the format that a file's suffix names."""

from collections.abc import Callable
from pathlib import Path

from node.api.simulation.federation import blaming
from node.api.simulation.jobs import Job
from node.api.simulation.request import SimulationError
from node.api.simulation.sites import SimulatedSite
from node.api.training.model_exports import export_format, require_onnx
from node.base.atomic_files import atomic_write
from node.base.findings.acceptance import require_accepted
from node.learning.export.totals import export_totals
from node.learning.script.layout import Layout
from node.learning.spec.families import Feature
from node.learning.spec.shared_tables import exported_layers_findings
from node.learning.worker import one_shot
from node.learning.worker.local_state import read_local

MODEL_SUFFIX = ".safetensors"


def check_export(job: Job, out: Path, note: Callable[[str], None]) -> None:
    """Raise `ExplainedError` now if the model could not be written after training."""
    family, program = job.spec.family, job.spec.program
    if out.suffix.lower() not in (MODEL_SUFFIX, ".pt", ".pth", ".onnx", ".json"):
        raise SimulationError(f"--out must end in {MODEL_SUFFIX}, .pt, .onnx or .json, unlike {out}")
    if out.is_dir() or not out.parent.is_dir():
        raise SimulationError(f"cannot write {out}: name a file in a folder that exists")
    if out.suffix.lower() != MODEL_SUFFIX:
        family.require(export_format(out), SimulationError, out=out.name, advice=f"use --out model{MODEL_SUFFIX}")
        if export_format(out) is Feature.ONNX:
            require_onnx()
        if family.is_resident and program is not None:
            findings = exported_layers_findings(Layout.in_source(program.source).excluded, job.sites[0].name)
            require_accepted(findings)
            for finding in findings:
                note(finding)


def export(job: Job, model: bytes, number: int, first: SimulatedSite, out: Path, note: Callable[[str], None]) -> None:
    """Write the model of round `number` as the site `first` would export it."""
    if out.suffix.lower() == MODEL_SUFFIX:
        content = model
    elif not job.spec.family.runs_program and export_format(out) is not Feature.STATE_DICT:
        from node.learning.backends import export_model

        content = export_model(export_format(out), model)
    else:
        content = _in_worker(job, model, number, first, export_format(out))
        if job.spec.has_columns and export_format(out) is Feature.STATE_DICT:
            note(f"{out} lacks the scaling and encoding of the columns. A .onnx or {MODEL_SUFFIX} file has them.")
    with atomic_write(out, mode=0o666) as file:
        file.write(content)
    if out.suffix.lower() != MODEL_SUFFIX:
        for line in export_totals(model, out):
            note(line)


def _in_worker(job: Job, model: bytes, number: int, first: SimulatedSite, target: Feature) -> bytes:
    from node.learning.training.state_file import to_torch_format

    local = read_local(first.models, job.spec, number) if job.spec.family.is_resident else None
    # A script must run only if its state dict has more than the averaged and the local tensors.
    for data in (None, first.data.path):
        site = SimulatedSite(job, first.data, f"{first.org} export")
        with site.worker, blaming(site, "to convert the model"):
            if target is Feature.ONNX:
                return one_shot.export(site.learner, model, first.data.path)
            if state := one_shot.export_state_dict(site.learner, model, local, data):
                return to_torch_format(state)
    raise AssertionError("a script that runs has its whole state dict")
