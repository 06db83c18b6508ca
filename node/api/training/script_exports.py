"""Exports a training script's model as a folder. The functions block, so run them in a thread.

The script runs in the sandbox, in a temporary folder. Its worker reports which files make up the model, but the script
controls that report. So these rules are enforced here, outside the sandbox:

- Only regular files of that folder are read, and they are written only below the export's folder.
- Without `all_files`, only weights, configurations and tokenizers are copied, and no pickle that could run code.
- The user is told of every file that is copied.
"""

import shutil
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Final

from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.training.model_files import excluded_tensors, local_buffers, local_tensors, read_model_file
from node.app.tasks.allowlist import local_learner
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.sandbox.output import printable
from node.base.sandbox.output_folder import OutputFolder
from node.learning.export.totals import export_totals
from node.learning.script.export.report import (
    SAFETENSORS,
    STATE_DICT_FILE,
    SavedModel,
    is_description,
    may_have_weights,
)
from node.learning.spec.shared_tables import exported_layers_findings, listed_layers
from node.learning.worker import one_shot

ADAPTER_FOLDER: Final = "adapter"
OWN_TEXT_CODE: Final = "export-has-own-text"
_LEFT_OUT_SHOWN_MAX: Final = 6
_PICKLE_START: Final = b"\x80"
_TOKENIZER_STARTS: Final = (b"\n", b"IQ== 0")
"""How the files of SentencePiece and tiktoken begin. No pickle can."""


def export_folder(
    session: Session, path: Path, out: Path, data: Path, environment: Path | str, *, all_files: bool
) -> None:
    """Write what the script saves, with the model at `path` in it, to the new folder `out`. Raises `ExplainedError`."""
    content = read_model_file(path)
    local = local_tensors(path, content, session.say)
    findings = _excluded_findings(excluded_tensors(content), local)
    require_accepted(findings)
    with _temporary_folder() as written:
        learner = local_learner(session.folder, outputs=written.path, environment=environment)
        saved = one_shot.export_folder(learner, content, local, data)
        names = sorted(entry.path for entry in written.entries() if stat.S_ISREG(entry.status.st_mode))
        of_model = [name for name in names if name in saved.files and _is_model_file(written.path / name)]
        if not any(map(may_have_weights, of_model)):
            raise LearnerError(f"The script saved no weights that load safely. Use --out {STATE_DICT_FILE} instead.")
        targets = _targets([*of_model, *names] if all_files else of_model, saved)
        findings += _text_findings(targets, saved)
        require_accepted(findings)
        _copy(written, targets, out)
    left_out = [name for name in names if name not in targets.values()]
    unchecked = [target for target, name in targets.items() if name not in of_model]
    notes = [*findings, *_origin_notes(saved, left_out), *_data_notes(local_buffers(content), left_out, unchecked)]
    for note in (*notes, *export_totals(content, out / STATE_DICT_FILE)):
        session.say(note)
    session.say(Message.of("{out} has {files}", out=out, files=_listed(sorted(targets))))


def _excluded_findings(excluded: Sequence[str], local: bytes | None) -> list[str]:
    if excluded and not local:
        raise InvalidArgument(
            f"the folder would have untrained values of {listed_layers(excluded)}: excluded layers exist only at a "
            f"member that trained them for this model. To export the other layers, use --out {STATE_DICT_FILE}"
        )
    return exported_layers_findings(excluded)


@contextmanager
def _temporary_folder() -> Iterator[OutputFolder]:
    with tempfile.TemporaryDirectory(prefix="lepton-export-", ignore_cleanup_errors=True) as parent:
        folder = OutputFolder(Path(parent, "outputs"))
        try:
            yield folder
        finally:
            with suppress(OSError):
                folder.clear()


def _is_model_file(file: Path) -> bool:
    if file.suffix == SAFETENSORS:
        return True
    if is_description(file.name):
        with file.open("rb") as opened:
            start = opened.read(16)
        if file.suffix == ".model":
            # Scripts also give this suffix to joblib's pickles, which may be compressed.
            return start.startswith(_TOKENIZER_STARTS)
        return not start.startswith(_PICKLE_START)
    if not may_have_weights(file.name):
        return False
    # Imported here, because only PyTorch can tell what its own loader would run.
    import torch

    try:
        # This lists a pickle's imports without running it.
        return not torch.serialization.get_unsafe_globals_in_checkpoint(file)
    except Exception:
        # A malformed archive can raise anything.
        return False


def _targets(names: Sequence[str], saved: SavedModel) -> dict[str, str]:
    """The files by their paths in the export. Of two with the same path, the one from the root or the first is kept."""
    targets: dict[str, str] = {}
    for name in sorted(dict.fromkeys(names), key=lambda name: not PurePosixPath(name).is_relative_to(saved.root)):
        targets.setdefault(_target(PurePosixPath(name), saved), name)
    return targets


def _target(file: PurePosixPath, saved: SavedModel) -> str:
    """The result has only the last parts of `file`, so the report cannot lead it out of the export."""
    if PurePosixPath(saved.root) in file.parents:
        return str(file.relative_to(saved.root))
    if saved.adapter is not None and PurePosixPath(saved.adapter) in file.parents:
        return str(ADAPTER_FOLDER / file.relative_to(saved.adapter))
    return str(file)


def _copy(written: OutputFolder, targets: Mapping[str, str], out: Path) -> None:
    """Create `out` only once it is complete. The copies have none of the script's modes or attributes."""
    with tempfile.TemporaryDirectory(prefix=f".{out.name}.", dir=out.absolute().parent) as parent:
        draft = Path(parent, "export")
        for target, name in targets.items():
            (draft / target).parent.mkdir(parents=True, exist_ok=True)
            with written.open(name) as source, (draft / target).open("xb") as copy:
                shutil.copyfileobj(source, copy)
        draft.replace(out)


def _text_findings(targets: Mapping[str, str], saved: SavedModel) -> list[str]:
    template = (
        "{file} has content that is not from the job's code or files, and may be from your data, such as: {sample}"
    )
    return [
        Message.finding(OWN_TEXT_CODE, template, file=printable(target), sample=printable(sample[:80]))
        for target, name in targets.items()
        if (sample := saved.files.get(name))
    ]


def _origin_notes(saved: SavedModel, left_out: Sequence[str]) -> Iterator[str]:
    if saved.failure:
        template = "the script did not reach its end, so it may save more in a job. {reason}"
        yield Message.finding("export-script-failed", template, reason=saved.failure)
    if differing := [name for name in left_out if name in saved.differing]:
        template = "left out {files}: the script saved other weights there than the job's result, or more than those"
        yield Message.finding("export-weights-differ", template, files=_listed(differing, _LEFT_OUT_SHOWN_MAX))
    if not saved.is_scripts_own:
        template = "the script does not save the job's result in its working directory after the loop, so Lepton did"
        yield Message.finding("export-saved-by-lepton", template)
    if saved.adapter is not None:
        template = "the model has the adapter merged in, so it loads alone. The script's own adapter is in {folder}/"
        yield Message.finding("export-adapter-merged", template, folder=ADAPTER_FOLDER)


def _data_notes(buffers: Sequence[str], left_out: Sequence[str], unchecked: Sequence[str]) -> Iterator[str]:
    if buffers:
        template = "the model has your own values of buffers that are not averaged, which may reveal your data: {names}"
        yield Message.finding("export-has-own-buffers", template, names=listed_layers(buffers))
    if left_out:
        template = "left out the script's other files, which may hold your data: {files}. --all-files exports them too"
        yield Message.finding("export-files-left-out", template, files=_listed(left_out, _LEFT_OUT_SHOWN_MAX))
    if unchecked:
        template = "these files may hold your rows or the proposer's code, so check them before any use: {files}"
        yield Message.finding("export-files-unchecked", template, files=_listed(unchecked))


def _listed(names: Sequence[str], shown_max: int | None = None) -> str:
    """The script has chosen the names."""
    shown = names[:shown_max]
    text = ", ".join(map(printable, shown))
    if len(shown) < len(names):
        text += f" and {len(names) - len(shown)} more"
    return text
