"""Verifies the key files by their checksums, which needs no passphrase."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from node.app.admin.integrity.stores import FROM_BACKUP, Damage, Part, Stores, describe_failure
from node.edge.storage import FileError, KeyName
from node.edge.storage.keys import generations, key_path, read_encrypted_key


def key_parts(stores: Stores) -> Iterator[Part]:
    """One for each key file that exists, or should."""
    root = stores.folder.root
    for name in KeyName:
        numbers = set(generations(root, name))
        newest = max([1, *numbers, *(key.generation for key in stores.held if key.name is name)])
        if name is KeyName.DATA:
            # Earlier data keys still decrypt earlier data.
            numbers.update(range(1, newest))
        # The organisation key may be kept offline.
        if name is not KeyName.ORGANISATION:
            numbers.add(newest)
        for number in sorted(numbers):
            yield partial(_verify_key, key_path(root, name, number))


def _verify_key(path: Path) -> Iterator[Damage]:
    try:
        read_encrypted_key(path)
    except (FileError, OSError) as error:
        yield Damage(path, describe_failure(path, error), f"before you restart the daemon, {FROM_BACKUP}")
