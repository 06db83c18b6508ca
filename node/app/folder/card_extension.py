"""Signs a card that extends the TLS certificate's term, and changes nothing else. So backups stay valid.

The daemon runs this module as a process, so that the passphrase and the organisation key never enter its own memory.
The arguments are the folder and the term's new end. The ledger's card is on stdin, and the new one goes to stdout.
"""

import sys
from dataclasses import replace
from pathlib import Path

from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder, SettingsError, read_settings
from node.base.codec import decode, encode
from node.base.types import Card
from node.edge.storage import FileError, load_organisation_key, read_card, sign_card


def extend_card(root: Path, published: Card, until_ms: int) -> Card:
    """The card that follows the ledger's. Raises `SettingsError`, `FileError`, `OSError`."""
    # A quorum can show any card, such as an old one with stolen keys. Reading the folder's verifies its signature.
    own = read_card(Folder(root).card)
    if published != own:
        raise SettingsError("card.json differs from this member's card on the ledger")
    passphrase = member_passphrase(root, read_settings(root), None)
    organisation = load_organisation_key(root, passphrase, own.body.organisation_key)
    return sign_card(organisation, replace(own.body, sequence=own.body.sequence + 1, tls_until_ms=until_ms))


def _main(root: str, until_ms: str) -> None:
    published = decode(Card, sys.stdin.buffer.read())
    try:
        extended = extend_card(Path(root), published, int(until_ms))
    except (SettingsError, FileError, OSError) as error:
        sys.exit(str(error))
    sys.stdout.buffer.write(encode(extended))


if __name__ == "__main__":
    _main(*sys.argv[1:])
