"""`Network`, the entry point of `lepton.testing`: checks a test's arguments, and runs its network in a block."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from pydantic import ValidationError

from node.api.blocking import blocking
from node.api.errors import InvalidArgument
from node.api.event_loop import shared_loop
from node.app.folder.settings import Settings
from node.base.errors import describe_errors
from node.base.types import Parameters
from node.testing.hosts import DaemonHost, InProcessHost
from node.testing.running_network import RunningNetwork, check_data, check_name

MEMBERS = 4
"""The smallest network that tolerates a failure."""
TIMEOUT_S = 120.0


class Network:
    """A network on this machine for a test. See docs/testing.md.

    `async with` starts it and gives a `RunningNetwork`. A plain `with` gives the same object with blocking methods and
    blocking clients. All members stop at the end of the block.

    Args:
        folder: Where to create the directory `network`, which keeps the members' folders after the test.
        data: A table or folder for each member, which is named after it: `a.csv` belongs to `a`. Or a mapping from
            members' names to their data.
        members: For a network without `data`, the members' names, or their number for m1, m2, ... Default: 4.
        daemons: Run each member as a real daemon, instead of in this process. Daemons cannot be partitioned.
        settings: Entries for every member's node.toml, such as `{"learning": {"unconfined": True}}`.
        parameters: The ledger's parameters at the genesis.
        timeout_s: How long a wait may take, unless it has its own `timeout_s`.

    Raises:
        InvalidArgument: A name, a data file or a setting is invalid, or `folder` already has a network.

    Example::

        with lepton.testing.Network(tmp_path, data=["a.csv", "b.csv", "c.csv", "d.csv"]) as network:
            job = network.start_job("job.toml")
            network.kill("d")
            assert network.wait_for_job(job)["state"] == "done"
    """

    def __init__(
        self,
        folder: Path | str,
        *,
        data: Sequence[Path | str] | Mapping[str, Path | str] = (),
        members: int | Sequence[str] | None = None,
        daemons: bool = False,
        settings: Mapping[str, Any] | None = None,
        parameters: Parameters | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._root = Path(folder).absolute() / "network"
        self._founders = _founders(data, members)
        self._host_class = DaemonHost if daemons else InProcessHost
        self._settings = _checked_settings(settings or {})
        self._parameters = parameters
        self._timeout_s = timeout_s
        self._running: RunningNetwork | None = None

    async def __aenter__(self) -> RunningNetwork:
        if self._root.exists():
            raise InvalidArgument(f"{self._root} already exists; give each network its own folder")
        self._root.mkdir(parents=True)
        host = self._host_class(self._root, list(self._founders), self._settings, self._parameters)
        self._running = RunningNetwork(host, self._founders, self._timeout_s)
        return await self._running.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._running is not None, "the block was entered"
        await self._running.__aexit__(kind, error, trace)

    def __enter__(self) -> Any:
        return blocking(shared_loop().run(self.__aenter__))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        shared_loop().run(lambda: self.__aexit__(kind, error, trace))


def _founders(
    data: Sequence[Path | str] | Mapping[str, Path | str], members: int | Sequence[str] | None
) -> dict[str, Path | None]:
    """Each founder's name, and its data if it has any."""
    if isinstance(data, str | Path) or isinstance(members, str):
        example = 'members=["a", "b"]' if isinstance(members, str) else 'data=["a.csv", "b.csv"]'
        raise InvalidArgument(f"give a list with one entry for each member, such as {example}")
    if data and members is not None:
        raise InvalidArgument("give either `data` or `members`, because `data` already names the members")
    if isinstance(data, Mapping) and data:
        names = list(data)
        paths: list[Path | None] = [check_data(path) for path in data.values()]
    elif data:
        names = [Path(path).name.partition(".")[0].lower() for path in data]
        paths = [check_data(path) for path in data]
    else:
        names = _names(MEMBERS if members is None else members)
        paths = [None] * len(names)
    if not names:
        raise InvalidArgument("a network needs at least one member")
    for name in names:
        check_name(name)
        if names.count(name) > 1:
            raise InvalidArgument(f'two members are named {name!r}; name them yourself, as in data={{"a": "rows.csv"}}')
    return dict(zip(names, paths, strict=True))


def _names(members: int | Sequence[str]) -> list[str]:
    if isinstance(members, int):
        return [f"m{number}" for number in range(1, members + 1)]
    return list(members)


def _checked_settings(settings: Mapping[str, Any]) -> Mapping[str, Any]:
    if own := sorted(settings.keys() & {"org", "listen", "join_listen", "passphrase_file"}):
        raise InvalidArgument(f"`settings` cannot contain {own[0]}, because the network chooses it for each member")
    try:
        Settings.model_validate({"org": "any", "listen": "127.0.0.1:1", **settings})
    except ValidationError as error:
        raise InvalidArgument(f"`settings` is invalid: {describe_errors(error)}") from error
    return settings
