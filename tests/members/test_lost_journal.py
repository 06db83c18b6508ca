"""The recovery that docs/permits.md describes for a lost journal."""

import pytest

from node.app.consent.lifecycle.store import JournalError
from node.core.permits import Kind, Name, Stop
from node.ledger.contracts import access
from tests.tools.forged_sharing import owner


@pytest.mark.parametrize("has_backup", [False, True])
async def test_daemon_refuses_an_emptied_journal_until_the_recovery(tmp_path, has_backup):
    pin = Name.of(Kind.MEMBER, "east")
    async with owner(tmp_path) as net:
        grant = await net.grant()
        net.west.up.journal.append(Stop(pin))
        backup = net.west.folder.permits.read_bytes()
        await net.decide("access", "revoke", access.Revoke(grant, ""))
        await net.cluster.kill("west")
        net.west.folder.permits.write_bytes(b"")

        with pytest.raises(JournalError, match=r"is missing or empty.*votes\.log"):
            await net.cluster.restart("west")
        net.west.folder.permits.unlink()
        if has_backup:
            net.west.folder.permits.write_bytes(backup)
        net.west.folder.votes.unlink()
        await net.cluster.restart("west")
        await net.cluster.until(lambda: net.west.up.backend.status()["paused_because"] is None, 120)

        journal = net.west.up.journal.read()
        assert journal.stop(Name.of(Kind.GRANT, grant)) is not None
        assert (journal.stop(pin) is not None) == has_backup
