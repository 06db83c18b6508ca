"""Tells whether a member counts as restored from a backup. No backup has the vote log, so its loss shows that."""

import hashlib

from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import has_blocks, stored_ledger
from node.base.ports import Silence
from node.base.types import GENESIS_HEIGHT, Digest, Height
from node.edge.storage import StoreError
from node.edge.storage.votelog import read_silence
from node.ledger.system import head


def is_stale(silence: Silence | None, height: Height) -> bool:
    """Whether a member that lost its vote log has yet to see a block that was certified after it came back.

    It learns the height `silence.until` from a quorum, with a new nonce. The block before it was not final then.
    """
    if silence is None or height + 1 < silence.until:
        return True
    return silence.recovered_at is not None and height <= silence.recovered_at


def is_restored(folder: Folder) -> bool:
    """`is_stale` for a command, whether or not the daemon runs. Blocks."""
    if not folder.genesis.exists():
        return False
    try:
        if (silence := read_silence(folder.votes)) is None:
            return True
        with stored_ledger(folder) as state:
            return is_stale(silence, head(state).height if has_blocks(state) else GENESIS_HEIGHT)
    except StoreError:
        # Damage is no restore, and a member must still get at its own data.
        return False


def restore_id(folder: Folder) -> Digest:
    """It differs in each copy of the folder, so a backup cannot carry a confirmation to the next restore."""
    status = folder.genesis.stat()
    return Digest(hashlib.sha256(f"{status.st_ino} {status.st_ctime_ns}".encode()).digest())
