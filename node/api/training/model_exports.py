"""Writes a model in the format that an output file's suffix names. The functions block, so run them in a thread."""

import re
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.training.model_files import excluded_tensors, local_tensors, read_model_file
from node.app.tasks.allowlist import local_learner
from node.base.atomic_files import atomic_write
from node.base.buffers.views import Buffer
from node.base.extras import install_extra
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.learning.spec.families import Family, Feature
from node.learning.spec.history_text import history_definitions
from node.learning.spec.modelfile import family_of_model, preprocessing_of
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.shared_tables import exported_layers_findings, listed_layers

XGBOOST_SUFFIX: Final = ".json"
_FILE_SUFFIX: Final = re.compile(r"\.[A-Za-z][A-Za-z0-9]*")
"""A folder may have a name such as `bert-v1.2`."""
_FORMATS: Final = {
    ".onnx": Feature.ONNX,
    XGBOOST_SUFFIX: Feature.XGBOOST,
    **dict.fromkeys((".pt", ".pth", ".safetensors"), Feature.STATE_DICT),
}


def export_format(out: Path) -> Feature:
    """The format of a file with this name. It is ONNX if the suffix is unknown."""
    return _FORMATS.get(out.suffix.lower(), Feature.ONNX)


def is_folder_export(content: Buffer, out: Path, *, all_files: bool) -> bool:
    """Whether the model is a script's, and `out` names a folder. Raises `InvalidArgument`."""
    names_folder = out.is_dir() or not _FILE_SUFFIX.fullmatch(out.suffix)
    if not names_folder or not family_of_model(content).supports(Feature.FOLDER):
        if all_files:
            raise InvalidArgument("--all-files needs a training script's model, and a folder such as --out model")
        return False
    if out.is_symlink() or out.is_file() or (out.is_dir() and any(out.iterdir())) or out.resolve() == Path.cwd():
        raise InvalidArgument(f"{out} already exists; export to a new folder, so that no older files are mixed in")
    if not out.absolute().parent.is_dir():
        raise InvalidArgument(f"cannot write {out}: there is no folder {out.parent}")
    return True


def require_onnx() -> None:
    """Raise `InvalidArgument` unless the `onnx` extra is installed."""
    if not all(map(find_spec, ("onnx", "onnxscript"))):
        raise InvalidArgument(
            f"ONNX export needs the packages onnx and onnxscript; install them with: {install_extra('onnx')}"
        )


def export_file(session: Session, path: Path, out: Path, environment: Path | str, sample: Path | None = None) -> None:
    """Export the model at `path` to ONNX or XGBoost. `sample` is data for a program's `load_data`."""
    # Imported lazily: the daemon and other calls must not load pyarrow.
    from node.learning.backends import export_model
    from node.learning.worker import one_shot

    content, family = _read_for_export(path, out)
    if family.runs_program:
        learner = local_learner(session.folder, environment=environment)
        _write(out, one_shot.export(learner, content, sample))
    else:
        _write(out, export_model(export_format(out), content))
    _say_history(session, path)


def export_state_dict(
    session: Session, path: Path, out: Path, environment: Path | str, data: Path | None = None
) -> bool:
    """Export the tensors. Returns False, and writes nothing, if a training script needs data to build its model."""
    # Imported lazily: the daemon and other calls must not load pyarrow.
    from node.learning.backends import export_model
    from node.learning.worker import one_shot

    content, family = _read_for_export(path, out)
    local = local_tensors(path, content, session.say)
    findings = _checked_layers(content, local)
    if family.runs_program:
        learner = local_learner(session.folder, environment=environment)
        state = one_shot.export_state_dict(learner, content, local, data)
    else:
        state = export_model(Feature.STATE_DICT, content)
    if not state:
        return False
    _write_state(session, path, content, findings, state, out)
    return True


def require_export_options(out: Path, *, trained_only: bool, peft: bool, all_files: bool) -> None:
    """Raise `InvalidArgument` unless `out` suits the options."""
    if all_files and (peft or trained_only):
        raise InvalidArgument("--peft and --trained-only don't run the script; leave out --all-files")
    if peft and trained_only:
        raise InvalidArgument("--peft already exports only the adapter; leave out --trained-only")
    if peft and (out.is_file() or out.suffix.lower() in _FORMATS):
        raise InvalidArgument(f"--peft writes a folder, but {out} is the name of a file")
    if trained_only and export_format(out) is not Feature.STATE_DICT:
        raise InvalidArgument(f"--trained-only needs a .pt, .pth or .safetensors file, got {out}")
    if out.suffix.lower() == ".onnx":
        require_onnx()


def export_trained(session: Session, path: Path, out: Path) -> None:
    """Export only the trained tensors, without running the job's program."""
    # Imported lazily: the daemon and other calls must not load pyarrow.
    from node.learning.backends.trained_export import trained_state

    content, _ = _read_for_export(path, out)
    local = local_tensors(path, content, session.say)
    findings = _checked_layers(content, local)
    _write_state(session, path, content, findings, trained_state(content, local), out)


def export_peft(session: Session, path: Path, out: Path) -> None:
    """Write a folder for `PeftModel.from_pretrained`, without running the job's program."""
    # Imported lazily: the daemon and other calls must not load pyarrow.
    from node.learning.backends.trained_export import peft_files
    from node.learning.export.totals import export_totals
    from node.learning.script.peft_adapter import WEIGHTS_FILE

    content = read_model_file(path)
    files = peft_files(content, local_tensors(path, content, session.say), session.say)
    out.mkdir(exist_ok=True)
    for name, file in files.items():
        _write(out / name, file)
    for line in export_totals(content, out / WEIGHTS_FILE):
        session.say(line)


def _checked_layers(content: Buffer, local: bytes | None) -> list[str]:
    """The findings about a script's excluded layers in an export. Raises `FindingError` if they stop it."""
    if local is None or not (excluded := excluded_tensors(content)):
        return []
    if local:
        findings = exported_layers_findings(excluded)
        require_accepted(findings)
        return findings
    template = (
        "the export lacks {names}: excluded layers exist only at a member that trained them for this model. Load it "
        "with strict=False"
    )
    return [Message.finding("excluded-layers-missing", template, names=listed_layers(excluded))]


def _write_state(session: Session, path: Path, content: Buffer, findings: list[str], state: bytes, out: Path) -> None:
    from node.learning.export.totals import export_totals

    for finding in findings:
        session.say(finding)
    if out.suffix.lower() != ".safetensors":
        # Imported here, because only this format needs torch.
        from node.learning.training.state_file import to_torch_format

        state = to_torch_format(state)
    _write(out, state)
    for line in export_totals(content, out):
        session.say(line)
    _say_history(session, path)


def _read_for_export(path: Path, out: Path) -> tuple[Buffer, Family]:
    """Read a model file. Raises `InvalidArgument` unless it can be exported to `out`."""
    content = read_model_file(path)
    if out.exists() and out.samefile(path):
        raise InvalidArgument(f"{out} is the model file itself; export the model to another file")
    family = family_of_model(content)
    if out.suffix.lower() not in _FORMATS:
        family.require(Feature.ANY_SUFFIX, InvalidArgument, out=out.name)
    family.require(export_format(out), InvalidArgument, out=out.name)
    return content, family


def _say_history(session: Session, path: Path) -> None:
    if names := ", ".join(history_definitions(read_preprocessing(preprocessing_of(path)).recipe)):
        session.say(
            Message.of(
                "the export does not compute history. It expects these inputs from earlier rows: {names}. To compute "
                "them from a log, use {lepton model features}, with --onnx for an ONNX file",
                names=names,
            )
        )


def _write(out: Path, content: bytes) -> None:
    with atomic_write(out, mode=0o666) as file:
        file.write(content)
