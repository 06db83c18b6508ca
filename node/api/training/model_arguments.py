"""Interprets the arguments that say how to read a model's input."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from node.api.arguments import is_model_file
from node.api.datasets.local_data import with_encoding
from node.api.session import Session, run_in_thread
from node.base.buffers.views import Buffer
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing


async def reading_hints(
    session: Session,
    model: Path | str,
    content: Buffer,
    data: Path | str | None,
    hints: Sequence[str],
    *,
    labelled: bool = False,
) -> tuple[str, ...]:
    """Check the user's hints. Add the encoding of `data`, and the codes from this member's approval of a job."""
    # Imported lazily: loads pyarrow.
    from node.api.training.approved_codes import with_approved_codes

    job = None if is_model_file(model) else await session.find("job", str(model).partition("/")[0])
    recipe = read_preprocessing(open_model(content)[0]).recipe
    if data is not None and not recipe.uses_load_data:
        hints = await with_encoding(session, data, hints)
    complete = partial(with_approved_codes, session.folder, job, recipe, hints, session.say, labelled=labelled)
    # Only a job has an approval to read from the disk.
    return complete() if job is None else await run_in_thread(complete)
