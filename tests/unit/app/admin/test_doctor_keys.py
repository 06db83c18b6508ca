"""What the doctor says about the keys of a stopped member whose card is older than the ledger's."""

from dataclasses import replace

import pytest

from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.gather import _ledger_and_disk
from node.app.admin.key_rotation import activate_keys, rotate_keys, store_keys
from node.app.folder.settings import Folder
from node.edge.storage import KeyName
from node.edge.storage.keys import key_path
from node.ledger.contracts import membership
from tests.tools.stopped_network import PASSPHRASE, StoppedNetwork
from tests.unit.app.admin.test_doctor import HEALTHY


def card_findings(root):
    ledger, _ = _ledger_and_disk(Folder(root), "ada", [])
    stopped = replace(HEALTHY, daemon=None, ledger=ledger)
    return [finding.severity for finding in examine(stopped) if "sequence number" in finding.says]


@pytest.mark.parametrize("has_published_keys", [True, False])
def test_a_backup_from_before_the_activation_needs_only_the_published_keys(tmp_path, has_published_keys):
    net = StoppedNetwork(tmp_path, ["ada", "bob"])
    root, old, names = net.folder("ada").root, net.card("ada"), [KeyName.NODE, KeyName.TLS, KeyName.DATA]
    store_keys(root, names, old, PASSPHRASE, tls_days=99)
    card = activate_keys(root, old, PASSPHRASE).card
    if not has_published_keys:
        record = (root / "keys/stored.json").read_bytes()
        card = rotate_keys(root, names, old, PASSPHRASE, tls_days=99).card
        (root / "keys/stored.json").write_bytes(record)
        for name in names:
            key_path(root, name, 3).unlink()
    net.call("bob", membership.NAME, "present", membership.Present(card, None))

    assert card_findings(root) == [Severity.NOTE if has_published_keys else Severity.PROBLEM]
    key_path(root, KeyName.DATA, 2).unlink()
    assert card_findings(root) == [Severity.PROBLEM]
