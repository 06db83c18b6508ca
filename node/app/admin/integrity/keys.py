"""Verifies the key files by their checksums, which needs no passphrase."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from node.app.admin.integrity.stores import FROM_BACKUP, Damage, Part, Stores, describe_failure
from node.edge.storage import FileError, KeyName
from node.edge.storage.keys import KEYS_FOLDER, generations, key_path, read_encrypted_key


def key_parts(stores: Stores) -> Iterator[Part]:
    """One for each key file that exists, or should."""
    root = stores.folder.root
    paths = {root / KEYS_FOLDER / name for name in stores.loaded}
    for name in KeyName:
        numbers = generations(root, name)
        if name is KeyName.DATA:
            # Earlier data keys still decrypt earlier data.
            numbers += range(1, max(numbers, default=1))
        # The organisation key may be kept offline.
        if not numbers and name is not KeyName.ORGANISATION:
            numbers = [1]
        paths.update(key_path(root, name, number) for number in numbers)
    return (partial(_verify_key, path) for path in sorted(paths))


def _verify_key(path: Path) -> Iterator[Damage]:
    try:
        read_encrypted_key(path)
    except (FileError, OSError) as error:
        yield Damage(path, describe_failure(path, error), f"before you restart the daemon, {FROM_BACKUP}")
