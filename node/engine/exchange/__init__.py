"""Exchange of large data between members: typed requests with streamed, access-controlled responses.

A capability declares the requests that it serves, each with a wire tag and an access check::

    @dataclass(frozen=True, slots=True)
    class ProgramRequest:
        TAG: ClassVar[str] = "ProgramRequest"
        task: Digest
        program: Digest

    def served(self) -> Iterable[Served[Any]]:
        return [Served(ProgramRequest, self._why_not, self._program)]

    def _why_not(self, asker: OrgId, asked: ProgramRequest) -> str | None:
        return None if asker in self._task(asked.task).runners else "only the task's runners may fetch its program"

    async def _program(self, asker: OrgId, asked: ProgramRequest) -> Chunks:
        yield await asyncio.to_thread(self._files.read, asked.program)

The client lists the members that have the data, and the exchange routes the request, through relays if necessary::

    program = File(ProgramRequest(task, digest), digest, PROGRAM_BYTES_MAX)
    await fetcher.fetch(Search(program, lambda: [owner]))
    program.content

Implement `Piece` for data whose chunks can be verified individually. For short responses, use `Fetcher.answers`.
"""

from node.engine.exchange.bandwidth import Direction, Shaper, Share
from node.engine.exchange.fetching import RELAYS_MAX, CorruptSources, Fetcher, Piece, Search, Watch
from node.engine.exchange.files import File
from node.engine.exchange.requests import PIECE_BYTES, Chunks, Served
from node.engine.exchange.serving import Server

__all__ = [
    "PIECE_BYTES",
    "RELAYS_MAX",
    "Chunks",
    "CorruptSources",
    "Direction",
    "Fetcher",
    "File",
    "Piece",
    "Search",
    "Served",
    "Server",
    "Shaper",
    "Share",
    "Watch",
]
