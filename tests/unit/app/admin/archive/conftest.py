"""A stopped member with a ledger, a journal and a data set."""

import pytest

from node.app.admin.archive.creation import create_archive
from node.app.admin.archive.restoration import restore_archive
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.vaults import open_vault
from node.base.types import Digest
from node.core.permits import Kind, Name, Permit
from node.edge.vault.sources import open_source
from node.ledger.contracts.sharing import Register
from tests.tools.stopped_network import PASSPHRASE, StoppedNetwork


class North:
    """The member, its archive, and the place to which that is restored."""

    def __init__(self, root):
        self.network = StoppedNetwork(root, ("east", "north"))
        self.folder = self.network.folder("north")
        self.root = self.folder.root
        self.archive = root / "backups" / "north.backup"
        self.archive.parent.mkdir()
        self.target = root / "new" / "north"
        self.commit("first")
        self.permit("first")

    def commit(self, name):
        self.network.call("north", "sharing", "register", Register(name, Digest(bytes(32))))

    def permit(self, name):
        journal_of(self.folder).append(Permit(Name(Kind.PROGRAM, name), name))

    def write(self, name, content):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_bytes(content)

    def add_data(self, name, place=None):
        table = self.root.with_name(f"{name}.csv")
        table.write_text(f"id,{name}\n1,2\n")
        return open_vault(self.root, None).add(open_source(table), name, label="", purpose="", now_ms=1, place=place)

    def back_up(self, progress=lambda size: None):
        return create_archive(self.root, self.archive, PASSPHRASE, progress)

    def restore(self, passphrase=PASSPHRASE, progress=lambda size: None, **options):
        return restore_archive(self.archive, self.target, lambda: passphrase, progress, **options)


@pytest.fixture
def north(tmp_path):
    return North(tmp_path)
