"""Explains that a member's folder belongs to another user."""

from pathlib import Path

from node.base.extras import optional_imports

with optional_imports("pwd"):
    import pwd


def whose(folder: Path) -> str:
    """The message for a user who may not use the member in `folder`. Raises `OSError` if there is no such folder."""
    owner = folder.stat().st_uid
    try:
        name = pwd.getpwuid(owner).pw_name
    except KeyError:
        # sudo's syntax for a numeric user id.
        name = f"'#{owner}'"
    return f"{folder} belongs to another user: run this command with sudo -u {name}"
