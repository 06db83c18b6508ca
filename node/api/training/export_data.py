"""Exports that may run a model's code, and so may need data that it can load."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.api.datasets.local_data import find_data, find_model_input
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Job, ModelVersion
from node.api.training.approved_rows import approved_data_of
from node.api.training.model_code import require_allowed, require_runnable
from node.api.training.model_exports import (
    export_file,
    export_format,
    export_state_dict,
    is_folder_export,
    require_onnx,
)
from node.api.training.model_files import read_model_file
from node.base.buffers.views import Buffer
from node.base.findings.acceptance import ACCEPTED, is_accepted
from node.learning.spec.families import Feature


@dataclass(frozen=True, slots=True)
class ModelExport:
    """One export."""

    session: Session
    model: Path | str
    """The name or path that the user gave."""
    path: Path
    """The model file."""
    version: ModelVersion | None
    job: Job | None
    """Both are None if the model was named by its path."""
    data: Path | str | None
    """By default, a script gets what this member approved for the job."""
    environment: Path | str

    async def write(self, out: Path, *, all_files: bool) -> None:
        """Export in the format that `out` names. Raises `ExplainedError`."""
        content = await run_in_thread(lambda: read_model_file(self.path))
        is_folder = await run_in_thread(lambda: is_folder_export(content, out, all_files=all_files))
        if is_folder or self.data is not None:
            # An export is made to be passed on, and unreviewed code could hide rows in it.
            await run_in_thread(lambda: require_allowed(self.session, self.model, content))
        else:
            await run_in_thread(lambda: require_runnable(self.session, self.model, content, None))
        if is_folder:
            await self._folder(content, out, all_files=all_files)
        elif export_format(out) is Feature.STATE_DICT:
            await self._state_dict(out)
        elif export_format(out) is Feature.ONNX:
            await self._onnx(out)
        else:
            await run_in_thread(lambda: export_file(self.session, self.path, out, self.environment))

    async def _onnx(self, out: Path) -> None:
        require_onnx()
        found = nullcontext() if self.data is None else find_data(self.session, self.data, shows_rows=False)
        async with found as sample:
            await run_in_thread(lambda: export_file(self.session, self.path, out, self.environment, sample))

    async def _state_dict(self, out: Path) -> None:
        write = partial(export_state_dict, self.session, self.path, out, self.environment)
        if await run_in_thread(write):
            return
        why = (
            "the model has tensors, such as frozen layers, that only its training script can build; give it "
            "data that it can load with --data PATH, or leave them out with --trained-only"
        )
        found = self._approved_data(why) if self.data is None else find_data(self.session, self.data)
        async with found as source:
            await run_in_thread(partial(write, source))

    async def _folder(self, content: Buffer, out: Path, *, all_files: bool) -> None:
        # Imported lazily: the daemon and other calls must not load torch.
        from node.api.training.script_exports import OWN_TEXT_CODE, export_folder

        write = partial(export_folder, self.session, self.path, out, environment=self.environment, all_files=all_files)
        may_have_rows = all_files or is_accepted(OWN_TEXT_CODE, ACCEPTED.get())
        if self.data is not None:
            async with find_model_input(self.session, self.data, self.model, content) as (source, record_export):
                if may_have_rows:
                    await run_in_thread(partial(record_export, out))
                await run_in_thread(partial(write, source))
            return
        why = (
            "the training script saves this folder, so it must run. Give it data that it can load with --data PATH; "
            "made-up rows will do. For only the trained tensors, use --trained-only --out model.pt"
        )
        async with self._approved_data(why, out if may_have_rows else None) as source:
            await run_in_thread(partial(write, source))

    @asynccontextmanager
    async def _approved_data(self, why_needed: str, export: Path | None = None) -> AsyncIterator[Path]:
        if self.job is None or self.version is None or self.session.settings.org not in self.job["rows"]:
            raise InvalidArgument(why_needed)
        async with approved_data_of(self.session, self.job, self.version, export) as (source, _):
            yield source
