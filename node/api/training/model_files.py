"""Reads a model file, and the tensors that a training script keeps beside it at this member."""

from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.shapes import Job, ModelVersion
from node.app.folder.settings import Folder
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.buffers.mapped import read_or_map
from node.base.buffers.views import Buffer
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.output_links import require_no_output_link
from node.base.sandbox.output import printable
from node.learning.script.layout import Layout
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, family_of_model, open_model
from node.learning.spec.shared_tables import untrained_layers_findings
from node.learning.worker.local_state import local_beside, missed_rounds


def read_model_file(path: Path) -> Buffer:
    """The contents of a model file, which are mapped if they are large. Raises `InvalidArgument`."""
    try:
        require_no_output_link(path)
        # An untrusted file could be a sparse file of several terabytes.
        if path.stat().st_size > MODEL_FILE_BYTES_MAX:
            raise InvalidArgument(f"{path} exceeds the limit of {MODEL_FILE_BYTES_MAX >> 20} MiB for a model file")
        return read_or_map(path)
    except OSError as error:
        raise InvalidArgument(f"cannot read the model {path}: {error.strerror}") from error


def require_training(job: Job) -> Job:
    """Return the job unless it is an evaluation, which has no model of its own. Raises `InvalidArgument`."""
    if "evaluation" in job:
        raise InvalidArgument(f"job {job['id'][:16]} is an evaluation; name the job that trained the model")
    return job


def reject_missing_model(details: Job, model: str) -> NoReturn:
    """Raise `InvalidArgument` that says why the job has no model of this name."""
    job, _, round_ = model.partition("/")
    family, state = JobSpec.from_json(details["recipe"]).family, details["state"]
    if state == "done" and round_:
        family.require(Feature.ROUND_MODELS, InvalidArgument, advice=f"use {job} instead of {model}")
    if not family.supports(Feature.ROUND_MODELS):
        raise InvalidArgument(
            f"job {job} has no model: {family.name} have one only when their job is done, and its state is {state}"
        )
    raise InvalidArgument(
        Message.of("there is no model {model}; to list them: {lepton model list} {job}", model=model, job=job)
    )


async def why_absent(session: Session, job: Job, version: ModelVersion, model: str) -> str:
    """Say what to do about a job's model that is not in the member's folder."""
    org = (await session.client.status())["org"]
    if org in job["left_out"]:
        return Message.of(
            "this member left the job, and gets no later models; name an earlier round, such as {id}/1, and "
            "restore it with {lepton model restore} if it is missing",
            id=job["id"][:16],
        )
    if org in job["participants"]:
        return Message.of(
            "the model is not in the member's folder; restore it with: {lepton model restore} {model}", model=model
        )
    reason = f"only a job's participants have its models, and this member took no part in job {job['id'][:16]}"
    parent = {"job": version["job"], "training_round": version["training_round"]}
    for result in await session.client.models(b""):
        if result["parent"] != parent:
            continue
        for start in await session.client.models(bytes.fromhex(result["job"])):
            if start["training_round"] == 0 and start["path"] is not None:
                return f"{reason}; a later job starts from this model, so name it as {start['job'][:16]}/0"
    return reason


def copy_model(path: Path, out: Path) -> None:
    """Copy a model file. Raises `InvalidArgument`, `OSError`."""
    if out.suffix != ".safetensors":
        raise InvalidArgument(
            Message.of(
                "--out must be a .safetensors file, got {out}; for other formats: {lepton model export}", out=out
            )
        )
    with atomic_write(out, mode=PRIVATE) as file:
        file.write(read_model_file(path))


def check_output(folder: Folder, out: Path) -> None:
    """Reject a bad destination for a fine-tuned model before training starts."""
    if out.suffix != ".safetensors" or out.is_dir():
        raise InvalidArgument(
            f"--out must be a .safetensors file, got {out}; convert it with: " + Message.command("model export")
        )
    if not out.parent.is_dir():
        raise InvalidArgument(f"cannot write {out}: there is no folder {out.parent}")
    if out.resolve().is_relative_to(folder.models.resolve()):
        raise InvalidArgument(f"{out} is among the network's models; save the fine-tuned model in another folder")


def local_tensors(path: Path, model_file: Buffer, warn: Callable[[str], None]) -> bytes | None:
    """The tensors that a training script keeps at this member for the model at `path`. None for other models."""
    if not family_of_model(model_file).is_resident:
        return None
    if (local := local_beside(path)) and (missed := missed_rounds(path)) and excluded_tensors(model_file):
        rounds = f"rounds {missed[0]} to {missed[-1]}" if missed[1:] else f"round {missed[0]}"
        warn(
            Message.finding(
                "excluded-layers-stale",
                "this member missed {rounds}, so its excluded layers are older than the rest of this model and may "
                "not fit it. Compare it with a round that this member trained: {lepton model evaluate} JOB/ROUND",
                rounds=rounds,
            )
        )
    return local


def scoring_tensors(path: Path, model_file: Buffer, warn: Callable[[str], None]) -> bytes | None:
    """Like `local_tensors`. Raises `FindingError` if excluded layers would be scored untrained."""
    local = local_tensors(path, model_file, warn)
    if local == b"":
        require_accepted(untrained_layers_findings(excluded_tensors(model_file)))
    return local


def excluded_tensors(model_file: Buffer) -> list[str]:
    """The names of the tensors that a training script does not share."""
    return [printable(name) for name in _layout_of(model_file).excluded]


def local_buffers(model_file: Buffer) -> list[str]:
    """The names of a training script's buffers that cannot be averaged, except for BatchNorm's counters and totals."""
    layout = _layout_of(model_file)
    names = [name for name in layout.unaveraged if name not in layout.from_sums]
    return [printable(name) for name in names if not name.endswith("num_batches_tracked")]


def _layout_of(model_file: Buffer) -> Layout:
    program = JobSpec.within(open_model(model_file)[0]).program
    assert program is not None, "a script is a program"
    return Layout.in_source(program.source)
