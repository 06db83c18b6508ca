"""The operator's socket of a member whose folder has an unusual name."""

from pathlib import Path
from typing import Any

import pytest

from node.edge.rpc import OperatorClient, OperatorServer


class Backend:
    """Knows which folder it belongs to."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def status(self) -> dict[str, Any]:
        return {"folder": self._folder.name}


@pytest.mark.parametrize("name", ["ada", "ada, south", "ada #1", "ada?", "100% ada", "a%41", "Spital Zürich"])
async def test_commands_reach_the_daemon_whatever_its_folder_is_called(tmp_path: Path, name: str) -> None:
    folder = tmp_path / name
    folder.mkdir()
    server = OperatorServer(Backend(folder), folder)
    await server.start()
    try:
        async with OperatorClient(folder) as client:
            assert await client.status() == {"folder": name}
    finally:
        await server.close()
