"""A package index on loopback that is laid out like PyTorch's: normalized names, and metadata files (PEP 658)."""

import hashlib
import re
import threading
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote


def metadata(wheel: Path) -> bytes:
    with zipfile.ZipFile(wheel) as archive:
        return archive.read(next(name for name in archive.namelist() if re.fullmatch(r"[^/]+-info/METADATA", name)))


@contextmanager
def serve(wheels: Iterable[Path], folder: Path) -> Iterator[str]:
    """Serve one wheel per project from `folder`, and yield the index's URL."""
    for wheel in wheels:
        project = folder / "whl" / "cpu" / re.sub(r"[_.]+", "-", wheel.name.partition("-")[0]).lower()
        project.mkdir(parents=True)
        content = metadata(wheel)
        (folder / "whl" / wheel.name).symlink_to(wheel.resolve())
        (folder / "whl" / f"{wheel.name}.metadata").write_bytes(content)
        digest = f"sha256={hashlib.sha256(content).hexdigest()}"
        attributes = f'href="/whl/{quote(wheel.name)}" data-dist-info-metadata="{digest}" data-core-metadata="{digest}"'
        (project / "index.html").write_text(
            f"<!DOCTYPE html><html><body><a {attributes}>{wheel.name}</a></body></html>"
        )
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/whl/cpu"
        finally:
            server.shutdown()


class _Handler(SimpleHTTPRequestHandler):
    def log_message(self, *_arguments) -> None:
        pass
