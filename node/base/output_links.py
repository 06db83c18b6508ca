"""Rejects paths that lead through a link, pipe or socket in a job's output folder.

A sandboxed program can link to a file that it cannot read, for a later command to share or overwrite.
"""

import errno
import os
import stat
from pathlib import Path
from typing import Final

OUTPUTS_FOLDER: Final = "outputs"
"""The parent of all output folders in a member's folder."""
LINKS_MAX: Final = 40
"""Linux follows no more links in one path."""


def require_no_output_link(path: Path | str) -> None:
    """Resolve the path one name at a time, and raise `OSError` at a special file in any member's output folder.

    Links elsewhere are followed. A path that cannot be resolved passes, so that its reader reports why.
    """
    try:
        pending = list(reversed(Path(path).absolute().parts))
    except FileNotFoundError:
        # The working directory was deleted.
        return
    here, roots, links = Path(), list[Path](), 0
    while pending and links <= LINKS_MAX:
        name = pending.pop()
        step = here.parent if name == ".." else here / name
        try:
            mode = step.lstat().st_mode
        except OSError, ValueError:
            return
        if name == OUTPUTS_FOLDER and os.path.exists(here / "node.toml"):
            roots.append(Path(os.path.realpath(step)))
        if is_special(mode) and (folders := [one for one in (here, *here.parents) if one.parent in roots]):
            kind = "symbolic link" if stat.S_ISLNK(mode) else "pipe or socket"
            raise OSError(
                errno.EINVAL,
                f"{step} is a {kind} in the output folder {folders[-1]}, which a job's program controls; "
                "use a regular file instead",
            )
        if stat.S_ISLNK(mode):
            pending += reversed(step.readlink().parts)
            links += 1
        else:
            here = step


def is_special(mode: int) -> bool:
    """Whether a file of this mode is neither a regular file nor a folder."""
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))
