"""An in-process member with a complete folder, and an operator who follows the self-check's advice."""

import asyncio
import os
import re
import shlex
import shutil

from typer.testing import CliRunner

from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.damage import with_damage
from node.app.admin.doctor.gather import read_member
from node.app.admin.doctor.registry import WATCHED
from node.app.folder.settings import Settings, read_settings, write_settings
from node.app.folder.vaults import write_private
from node.base.types import Digest
from node.cli.main import lepton
from node.edge.storage.identity import write_card
from node.edge.storage.keys import write_key
from node.ledger.contracts.sharing import Register
from tests.tools.sharing import say

PASSPHRASE = "several words"
UNRELATED_AREAS = ("daemon", "disk")
"""These depend on the test's process and machine."""


def flip_bit(path, random):
    content = bytearray(path.read_bytes())
    # Databases and the vote log are mostly unused zeros.
    content[random.choice([at for at, byte in enumerate(content) if byte])] ^= 1 << random.randrange(8)
    path.write_bytes(content)


def truncate(path, random):
    content = path.read_bytes().rstrip(b"\0")
    path.write_bytes(content[: random.randrange(len(content))])


def delete(path, random):
    path.unlink()


def complete_folder(cluster, member):
    """Write the files that an in-process member has only in memory."""
    folder = member.folder
    write_private(folder.root.parent / "passphrase", PASSPHRASE.encode())
    passphrase_file = str(folder.root.parent / "passphrase")
    write_settings(folder.root, Settings(org=member.org, listen=member.listen, passphrase_file=passphrase_file))
    write_card(folder.card, member.card)
    cluster.write_genesis(member.org)
    for key in member.keys.held:
        write_key(folder.root, key.name, key.secret, PASSPHRASE)


def findings_of(folder):
    """What `lepton doctor --full` finds in the folder."""
    snapshot = with_damage(read_member(folder, read_settings(folder.root), None), folder, is_full=True)
    findings = examine(snapshot, WATCHED)
    return [one for one in findings if one.severity >= Severity.WARNING and one.area not in UNRELATED_AREAS]


async def run_command(*words):
    result = await asyncio.to_thread(CliRunner().invoke, lepton, list(map(str, words)), input="y\n")
    assert result.exit_code == 0, (words, result.output, result.exception)
    return result.output


class Operator:
    """Repairs m1 with nothing but a finding, the manual and a backup."""

    def __init__(self, cluster, scratch):
        self.cluster = cluster
        self.member = cluster["m1"]
        self.root = self.member.folder.root
        self._restored = scratch / "restored"
        self._blocks = 0

    async def back_up(self):
        archive = self._restored.with_suffix(".backup")
        await run_command("--dir", self.root, "backup", archive)
        passphrase = self.root.parent / "passphrase"
        await run_command("--dir", self._restored, "restore", archive, "--drill", "--passphrase-file", passphrase)

    def take_from_backup(self, path):
        shutil.copy2(self._restored / path.relative_to(self.root), path)

    async def stop(self):
        if self.member.node is not None:
            # A vote for an undecided block could be lost with the end of the log, which cannot be detected.
            await self.cluster.until(self._is_idle)
            await self.cluster.kill("m1")

    def _is_idle(self):
        members = self.cluster.running
        return all(one.height == self.member.height and not one.up.backend.status()["pending"] for one in members)

    async def start(self):
        """Returns once the member has caught up, and votes."""
        if self.member.node is None:
            await self.cluster.restart("m1")
            # If the log has lost its last votes, the next block shows that, and the daemon replaces the log.
            await self._make_block()
        await self.cluster.until_height(self.cluster["m2"].height)
        await self.cluster.until(lambda: self.member.up.engine.replica.silence is not None)
        while not self.member.up.backend.status()["votes"]:
            await self._make_block()
        await self.cluster.until(self.member.folder.votes.exists)

    async def _make_block(self):
        self._blocks += 1
        await say(self.cluster, "m2", "sharing", "register", Register(f"block-{self._blocks}", Digest(bytes(32))))

    def _has_replica(self, name):
        return (self.cluster["m2"].folder.vault / "replicas/sets/m1" / name).exists()

    async def follow(self, advice, path):
        """Carry out the advice's first alternative that applies."""
        first, _, second = advice.partition(". ")
        if (data := re.search(r"data restore (\S+)", first)) and not self._has_replica(data[1]):
            first = second
        if first.startswith("install a newer"):
            first = second
        command = re.search(r"run: lepton ([^,]+)", first)
        if re.search("(stop|restart) the daemon", first):
            await self.stop()
        if command and self.member.node is None:
            await run_command("--dir", self.root, *shlex.split(command[1]))
        elif command:
            async with self.member.serving():
                await run_command("--dir", self.root, *shlex.split(command[1]))
        elif "#if-the-journal-is-damaged-or-lost" in first:
            self.take_from_backup(path)
            self.member.folder.votes.unlink()
        elif "#take-one-file-from-a-backup" in first:
            self.take_from_backup(path)
        elif "delete the file" in first or "#if-a-format-number-is-damaged" in first:
            path.unlink()
        elif first.startswith("delete /"):
            os.unlink(first.split()[1])
        else:
            assert first.startswith("start the daemon"), advice
        await self.start()
