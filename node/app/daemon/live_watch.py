"""Confirms the member's folder as the live one once its daemon takes part in the network."""

from collections.abc import Callable

from node.app.folder.live import confirm_live, copy_notice, is_marked
from node.app.folder.settings import Folder
from node.base.ports import Writes
from node.base.types import Height
from node.engine.capability import Capability


class LiveWatch(Capability):
    """A copy needs a new block, because a rehearsal may start its daemon without a connection to the network."""

    def __init__(self, folder: Folder, is_stale: Callable[[], bool]) -> None:
        """`is_stale` says whether the member still counts as restored. Raises `OSError`."""
        self._folder = folder
        self._is_stale = is_stale
        self._is_live = False
        # A renamed folder is still live, and records its new path.
        if not is_marked(folder) or copy_notice(folder) is None:
            self._confirm()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Confirm the folder, unless that is done."""
        if not self._is_live:
            self._confirm()

    def _confirm(self) -> None:
        if not self._is_stale():
            self._is_live = confirm_live(self._folder)
