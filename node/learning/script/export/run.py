"""The worker's side of an export: runs the script to its end without training, and chooses the model's files."""

import json
import shutil
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final

from node.learning.script.environment import ScriptError
from node.learning.script.export.report import SavedModel, is_description, may_have_weights
from node.learning.script.export.text import PublicText
from node.learning.script.export.weights import Content, Result, content_of
from node.learning.script.peft_adapter import CONFIG_FILE as ADAPTER_CONFIG
from node.learning.script.process import ScriptProcess
from node.learning.script.ranks import ScriptRanks

OWN_FOLDER: Final = Path(".lepton-export")
"""Where Lepton saves what the script does not."""
MODEL_CONFIG: Final = "config.json"
_PREPROCESSOR_CONFIGS: Final = ("tokenizer_config.json", "preprocessor_config.json", "processor_config.json")

Process = ScriptProcess | ScriptRanks
Send = Callable[[Process, Mapping[str, Any]], tuple[dict[str, Any], list[bytes]]]
"""Sends a request with the job's result."""


def export_files(
    process: Process, send: Send, new_process: Callable[[], AbstractContextManager[Process]], public: list[bytes]
) -> SavedModel:
    """Export from a script that waits in its loop. `public` has the job's code and files. Raises `ScriptError`."""
    shutil.rmtree(OWN_FOLDER, ignore_errors=True)
    OWN_FOLDER.mkdir()
    request = {"do": "export", "folder": str(OWN_FOLDER.absolute())}
    result = Result(**json.loads(send(process, request)[1][0]))
    failure = ""
    try:
        process.wait()
    except ScriptError as error:
        failure = str(error)
    text = PublicText([*public, "\n".join(result.names).encode()])
    contents = {file: content_of(file, result, text) for file in _files_in(Path()) if may_have_weights(file.name)}
    weights = _usable_weights(contents)
    root = _pretrained_folder(weights, MODEL_CONFIG)
    adapter = _pretrained_folder(weights, ADAPTER_CONFIG) if root is None else None
    is_scripts_own = bool(weights)
    if root is None and (result.is_pretrained or adapter is not None or not weights):
        # The script may have changed its model after the loop.
        with new_process() as second:
            send(second, {**request, "do": "save"})
        root = OWN_FOLDER
    if adapter is not None and not (OWN_FOLDER / MODEL_CONFIG).exists():
        # The adapter cannot be merged.
        root, adapter = adapter, None
    if root == OWN_FOLDER:
        weights += [file for file in _files_in(OWN_FOLDER) if may_have_weights(file.name)]
    else:
        if root is not None:
            _add_preprocessors(root)
        shutil.rmtree(OWN_FOLDER)
    files = dict.fromkeys(map(str, weights), "")
    files |= {str(file): text.foreign_sample_in(file)[:200] for file in _descriptions(weights)}
    return SavedModel(
        root=str(root or _common_folder(weights)),
        files=files,
        adapter=None if adapter is None else str(adapter),
        is_scripts_own=is_scripts_own,
        differing=[str(file) for file, content in contents.items() if content is Content.DIFFERENT],
        failure=failure,
    )


def _usable_weights(contents: Mapping[Path, Content]) -> list[Path]:
    """The files with the job's result, and the shards that go with them."""
    # A model that lacks a shard doesn't load.
    spoiled = {file.parent for file, content in contents.items() if content is Content.DIFFERENT and _is_shard(file)}
    intact = {file: content for file, content in contents.items() if file.parent not in spoiled}
    folders = {file.parent for file, content in intact.items() if content is Content.RESULT}
    usable = (Content.RESULT, Content.FROZEN)
    return [file for file, content in intact.items() if content in usable and file.parent in folders]


def _is_shard(file: Path) -> bool:
    return file.match("*-of-*")


def _is_pretrained_name(file: Path) -> bool:
    """Whether `from_pretrained` would look for this file."""
    return any(map(file.match, ("*model*.safetensors", "*_model*.bin")))


def _pretrained_folder(weights: list[Path], config: str) -> Path | None:
    """The first of the shallowest folders with weights and this configuration."""
    folders = [file.parent for file in weights if _is_pretrained_name(file) and (file.parent / config).is_file()]
    return min(folders, key=lambda folder: (len(folder.parts), folder), default=None)


def _common_folder(files: list[Path]) -> Path:
    return next(folder for folder in files[0].parents if all(file.is_relative_to(folder) for file in files))


def _add_preprocessors(folder: Path) -> None:
    """Scripts often save only the model."""
    if not any((folder / name).is_file() for name in _PREPROCESSOR_CONFIGS):
        for file in _files_in(OWN_FOLDER):
            if not (folder / file.name).exists():
                shutil.move(file, folder / file.name)


def _descriptions(weights: list[Path]) -> list[Path]:
    """The configurations and tokenizers in and below the folders of these files."""
    folders = {file.parent for file in weights}
    return sorted({file for folder in folders for file in _files_in(folder) if is_description(file.name)})


def _files_in(folder: Path) -> list[Path]:
    """Links lead to the job's own files."""
    return sorted(file for file in folder.rglob("*") if file.is_file() and not file.is_symlink())
