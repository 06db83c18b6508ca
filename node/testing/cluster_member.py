"""One member of a `Cluster`: its keys, its node and its clients.

The keys are in memory. The member has no `node.toml` and no operator socket until a test asks for a client, because
most tests need neither, and gRPC's threads don't follow the clock of a test in virtual time.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.api.member import Member
from node.app.daemon.assembly import MemberNode
from node.app.folder.certificate_term import TLS_DAYS
from node.app.folder.settings import Folder
from node.base.codec import encode
from node.base.crypto import Ed25519Signer
from node.base.ports import TransactionRecord
from node.base.types import Card, CardBody, Height, OrgId, PublicKey
from node.edge.rpc import OperatorServer
from node.edge.storage import KeyName, MemberKeys, held_key, make_private_folder, write_card
from node.edge.storage.identity import make_tls_secret, sign_card
from node.edge.storage.keys import write_key, write_random_passphrase
from node.edge.transport import free_port
from node.testing.settings_file import update_settings

WAIT_S = 30.0
PASSPHRASE_FILE = "passphrase"


class ClusterMember:
    """One member: its identity, and its running node while it is up."""

    def __init__(
        self, org: OrgId, folder: Path, tls_until_ms: int | None = None, settings: Mapping[str, Any] | None = None
    ) -> None:
        """`tls_until_ms` is when the TLS certificate expires, by default in two years.

        `settings` are extra entries for the `node.toml` that clients read.
        """
        self.org = org
        self.folder = Folder(folder)
        self.listen = f"127.0.0.1:{free_port()}"
        self._organisation_seed = secrets.token_bytes(32)
        org_signer, node_seed = Ed25519Signer(self._organisation_seed), secrets.token_bytes(32)
        data_key, tls = X25519PrivateKey.generate(), make_tls_secret(org)
        self.organisation = org_signer
        """Signs with the organisation key."""
        self.keys = MemberKeys(
            [
                held_key(KeyName.NODE, 1, node_seed),
                held_key(KeyName.TLS, 1, encode(tls)),
                held_key(KeyName.DATA, 1, data_key.private_bytes_raw()),
            ]
        )
        self.card: Card = sign_card(
            org_signer,
            CardBody(
                org=org,
                sequence=1,
                organisation_key=PublicKey(org_signer.public_key),
                node_key=PublicKey(Ed25519Signer(node_seed).public_key),
                data_key=PublicKey(data_key.public_key().public_bytes_raw()),
                tls_certificate=tls.certificate,
                tls_until_ms=tls_until_ms or time.time_ns() // 1_000_000 + TLS_DAYS * 24 * 3_600_000,
                addresses=(self.listen,),
            ),
        )
        """The member's signed public keys and addresses."""
        self.node: MemberNode | None = None
        self.work: asyncio.Task[None] | None = None
        """The asyncio task that runs the node."""
        self._settings = {"org": org, "listen": self.listen, **(settings or {})}
        self._client: Member | None = None
        self._opening: asyncio.Task[None] | None = None
        self._socket_users = 0
        self._server: OperatorServer | None = None
        self._server_lock = asyncio.Lock()

    @property
    def up(self) -> MemberNode:
        """The running node. Raises `AssertionError` while the member is down."""
        assert self.node is not None, f"{self.org} is down"
        return self.node

    @property
    def height(self) -> Height:
        """The height of the last committed block."""
        return self.up.engine.replica.height

    async def submit(self, contract: str, method: str, payload: bytes, timeout_s: float = WAIT_S) -> TransactionRecord:
        """Sign and send a transaction, and wait for its block. Raises `SubmissionRefused`, `TimeoutError`."""
        async with asyncio.timeout(timeout_s):
            id_ = await self.up.submitter.submit(contract, method, payload)
            return await self.up.engine.final(id_)

    @property
    def client(self) -> Member:
        """The member's Python client, which the cluster closes. It keeps working after a restart."""
        if self._client is None:
            self.write_settings()
            self._socket_users += 1
            # Tasks start in order, so this one binds the socket before the task of the client's first call connects.
            self._opening = asyncio.create_task(self.update_socket())
            self._client = Member(self.folder.root)
        return self._client

    @asynccontextmanager
    async def connect(self, **options: Any) -> AsyncIterator[Member]:
        """Open a client for the duration of the block. `options` are those of `Member`, such as `confirm`."""
        async with self.serving(), Member(self.folder.root, **options) as client:
            yield client

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Serve the operator socket for the duration of the block, such as for the `lepton` command."""
        self.write_settings()
        self._socket_users += 1
        try:
            await self.update_socket()
            yield
        finally:
            self._socket_users -= 1
            await self.update_socket()

    def write_settings(self) -> None:
        """Write the `node.toml` that clients need, unless the folder has one."""
        if not self.folder.settings.exists():
            update_settings(self.folder, self._settings)

    def write_keys(self) -> None:
        """Write the keys, their passphrase and the card, for the calls that need them, such as to open the vault."""
        root = self.folder.root
        make_private_folder(root)
        passphrase = write_random_passphrase(root / PASSPHRASE_FILE)
        write_key(root, KeyName.ORGANISATION, self._organisation_seed, passphrase)
        for key in self.keys.held:
            write_key(root, key.name, key.secret, passphrase, key.generation)
        write_card(self.folder.card, self.card)
        update_settings(self.folder, {**self._settings, "passphrase_file": PASSPHRASE_FILE})

    async def update_socket(self) -> None:
        """Serve the operator socket exactly if the member is up and has a client. The cluster calls this."""
        async with self._server_lock:
            if self.node is not None and self._socket_users > 0:
                if self._server is None:
                    self._server = OperatorServer(self.node.backend, self.folder.root)
                    await self._server.start()
            elif self._server is not None:
                server = self._server
                self._server = None
                await server.close()

    async def disconnect(self) -> None:
        """Close the connection of `client`. Its next call opens another, without gRPC's delay after a failure."""
        if self._opening is not None:
            await self._opening
        if self._client is not None:
            await self._client.close()
