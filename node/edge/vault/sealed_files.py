"""Lists the vault's small encrypted files. Each is encrypted under its own file name."""

from contextlib import suppress
from pathlib import Path

from node.edge.vault import derivations, exclusions, originals
from node.edge.vault.locations import CREDENTIALS
from node.edge.vault.vault import SECRET

_PATTERNS = (
    SECRET,
    CREDENTIALS,
    "sets/*/*.origin",
    derivations.SEALED_PATTERN,
    exclusions.SEALED_PATTERN,
    originals.SEALED_PATTERN,
)


def sealed_files(vault: Path) -> list[Path]:
    """Those that exist, and the lists of excluded persons that must. Raises `OSError`."""
    paths = {path for pattern in _PATTERNS for path in vault.glob(pattern)}
    # A marker retires its data even if the name in it is damaged.
    with suppress(UnicodeDecodeError):
        names = filter(None, exclusions.all_retired(vault))
        paths.update(vault / exclusions.SEALED_PATTERN.replace("*", name) for name in names)
    return sorted(paths)
