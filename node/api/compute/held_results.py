"""Shows a reviewer what releasing a held result would disclose. Functions block, and raise `OSError`."""

from pathlib import Path
from typing import Any, Final

from node.base.messages import Message
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.engine.tasks import TaskStore
from node.ledger.contracts.tasks import RangeId

TEXT_BYTES_MAX: Final = 1 << 20
NOT_SHOWN: Final = Message.of(
    "(This file is large or not text. The operator can decrypt it on the server with: {lepton task review})"
)


def to_review(store: TaskStore, range_id: RangeId, out: Path | None = None) -> list[dict[str, Any]]:
    """Each item's value or failure, and its files. With `out`, those are decrypted into that folder."""
    items = []
    for index, outcome in enumerate(store.held(range_id)):
        paths, texts = [], {}
        for name in outcome.files:
            path = store.run_file(range_id, index, name)
            content = store.cipher.read(path)
            texts[name] = _text_of(content)
            if out is not None:
                path = out / range_id.task.hex() / str(range_id.item + index) / name
                make_private_folder(path.parent)
                write_atomically(path, content, mode=PRIVATE_MODE)
            paths.append(str(path))
        items.append({"value": outcome.value, "failure": outcome.failure, "files": paths, "texts": texts})
    return items


def _text_of(content: bytes) -> str:
    try:
        return content.decode() if len(content) <= TEXT_BYTES_MAX else NOT_SHOWN
    except UnicodeDecodeError:
        return NOT_SHOWN
