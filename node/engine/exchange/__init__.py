"""One way to move bytes between members: typed requests, answered in chunks as long as a rule allows it.

A capability says what peers may ask of it, and the rule that each request stands under::

    @dataclass(frozen=True, slots=True)
    class ProgramRequest:
        task: Digest
        program: Digest

    def served(self) -> Iterable[Served[Any]]:
        return [Served(ProgramRequest, self._why_not, self._program)]

    def _why_not(self, asker: OrgId, asked: ProgramRequest) -> str | None:
        return None if asker in self._task(asked.task).runners else "only who runs the task may have its program"

    async def _program(self, asker: OrgId, asked: ProgramRequest) -> Chunks:
        yield await asyncio.to_thread(self._files.read, asked.program)

Whoever needs it names the members that have it, and the exchange finds a way::

    program = File(ProgramRequest(task, digest), digest, PROGRAM_BYTES_MAX)
    await fetcher.fetch(Search(program, lambda: [owner]))
    program.content

Short answers need no `Piece`: see `Fetcher.answers`. What has chunks that are checked one by one implements `Piece`.
"""

from node.engine.exchange.fetching import RELAYS_MAX, CorruptSources, Fetcher, Piece, Search, Watch
from node.engine.exchange.files import File
from node.engine.exchange.requests import PIECE_BYTES, Chunks, Served
from node.engine.exchange.serving import Server

__all__ = [
    "PIECE_BYTES",
    "RELAYS_MAX",
    "Chunks",
    "CorruptSources",
    "Fetcher",
    "File",
    "Piece",
    "Search",
    "Served",
    "Server",
    "Watch",
]
