"""Programs that hold more memory than their limit in different ways, for tests with and without the sandbox."""

from node.base.work import ItemResult, Resources, WorkProgram, WorkRange
from node.edge.compute.local import LocalEngine

LIMIT_MIB = 100
EXCEEDED = f"The item exceeded its memory limit of {LIMIT_MIB} MiB."
PRELUDE = """
import ctypes, mmap, os, tempfile, threading, time
MIB = 1 << 20
kept = []

def fill(file, mib):
    for _ in range(mib):
        file.write(bytes(MIB))
    file.flush()
    kept.append(file)
    return file

def shared(mib):
    return fill(mmap.mmap(-1, mib * MIB), mib)

def memfd(mib):
    return fill(open(ctypes.CDLL(None).memfd_create(b"test", 0), "r+b"), mib)

def mapped_and_closed(file):
    arguments = (0, file.tell(), mmap.PROT_READ, mmap.MAP_SHARED, file.fileno(), 0)
    assert ctypes.CDLL(None).mmap(*map(ctypes.c_long, arguments)) != -1
    file.close()

def child(work):
    if os.fork() == 0:
        work()
        time.sleep(60)
        os._exit(0)

def wait_for_content(path):
    while not os.path.getsize(path):
        time.sleep(0.01)

def without_main_thread():
    threading.Thread(target=lambda: (time.sleep(0.5), kept.append(b"x" * (40 * MIB)), time.sleep(60))).start()
    ctypes.CDLL(None).pthread_exit(0)
"""
TOO_MUCH = {
    "shared mappings": "[shared(40) for _ in range(4)]",
    "shared pages that are not resident": "[shared(40).madvise(mmap.MADV_DONTNEED) for _ in range(4)]",
    "a memfd": "memfd(160)",
    "closed memfds": "[mapped_and_closed(memfd(40)) for _ in range(4)]",
    "POSIX shared memory": "fill(tempfile.TemporaryFile(dir='/dev/shm'), 160)",
    "shared mappings of children": "[child(lambda: shared(40)) for _ in range(4)]",
    "children whose main thread has exited": "[child(without_main_thread) for _ in range(4)]",
    "private and shared memory together": "kept.append(b'x' * (50 * MIB)); shared(60)",
}
WITHIN_LIMIT = {
    "untouched thread stacks": "[threading.Thread(target=threading.Event().wait).start() for _ in range(32)]",
    "a mapping that children share": "shared(50); [child(lambda: kept[0].find(b'x', 0)) for _ in range(3)]",
    "private pages that children share": "kept.append(b'x' * (40 * MIB)); [child(int) for _ in range(3)]",
    "a mapped memfd": "kept.append(mmap.mmap(memfd(50).fileno(), 0)); kept[-1].find(b'x')",
}


async def run_limited(engine: LocalEngine, body: str, *, at_import: str = "", **options: object) -> ItemResult:
    """The result of one item that runs `body` under the limit."""
    found: list[ItemResult] = []
    program = WorkProgram("test", f"{PRELUDE}\n{at_import}\ndef run(item, data, config):\n    {body}")
    await engine.run(WorkRange(program, [1], needs=Resources(1, LIMIT_MIB << 20), **options), found.append)
    return found[0]
