"""The daemon's entry point: sets up signals, logging and the operator socket, and runs one member."""

import asyncio
import gc
import os
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import structlog
import uvloop

from node.app.consent.lifecycle.retirement import RetiredChain
from node.app.daemon.allocator import tune_allocator
from node.app.daemon.assembly import MemberNode
from node.app.daemon.file_limits import raise_descriptor_limit
from node.app.daemon.hangup import survive_hangup
from node.app.daemon.join_port import join_port
from node.app.daemon.reserve_upkeep import ReserveUpkeep
from node.app.daemon.transaction_log import Journal, with_transaction_logging
from node.app.daemon.wiring import Wiring
from node.app.folder.formats import require_supported_formats
from node.app.folder.live import require_original_stopped, require_own_stores
from node.app.folder.lock import exclusive_lock
from node.app.folder.proxy import read_proxy
from node.app.folder.settings import Folder, Settings, SettingsError
from node.base.environment import PRIORITY_VARIABLE
from node.base.messages import Message
from node.base.sandbox.seccomp import filter_warning
from node.base.threads import WatchedExecutor
from node.base.types import Genesis, OrgId, chain_id
from node.edge.rpc import OperatorBackend, OperatorServer
from node.edge.rpc.shapes import Status
from node.edge.storage import MemberKeys, load_member_keys, read_genesis
from node.edge.telemetry import SystemClock, configure_logs
from node.edge.transport import GrpcTransport, Proxy, Refusal, RefusalKind, TlsKey
from node.engine.capability import Capability
from node.ledger.genesis import verify_genesis

log = structlog.get_logger()


SWITCH_INTERVAL_S = 0.001
"""How long a thread may hold the GIL. Short, so that hashing in a worker thread doesn't delay votes."""


MakeService = Callable[[Folder, Settings, OperatorBackend], Capability]
"""Creates a capability of a higher layer, such as the dashboard."""
MakeSelfCheck = Callable[[Folder, Settings, MemberKeys, Callable[[], Status]], Capability]
"""Creates the self-check, which alone among those capabilities gets the keys."""


def run_daemon(
    root: Path,
    settings: Settings,
    ask_passphrase: Callable[[], str],
    services: Sequence[MakeService],
    *,
    self_check: MakeSelfCheck,
    log_json: bool,
) -> None:
    """Run until SIGINT or SIGTERM. Raises `SettingsError`, `FileError`, `OSError`.

    The passphrase is never assigned to a variable, so that it does not stay in memory: it also opens the organisation
    key, which the daemon must not have.
    """
    tune_allocator()
    survive_hangup()
    raise_descriptor_limit()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    configure_logs(json=log_json, level=settings.log_level)
    os.environ[PRIORITY_VARIABLE] = settings.learning.priority
    if (warning := filter_warning()) is not None:
        log.warning(warning)
    folder = Folder(root)
    if not folder.genesis.exists():
        raise SettingsError(
            Message.of(
                "{root} belongs to no network yet. Join one ({lepton network join} INVITE), or install its genesis "
                "file ({lepton network install} GENESIS).",
                root=root,
            )
        )
    with exclusive_lock(folder):
        require_supported_formats(folder)
        require_own_stores(folder)
        require_original_stopped(folder)
        keys = MemberKeys(load_member_keys(root, ask_passphrase()))
        genesis = read_genesis(folder.genesis)
        verify_genesis(genesis)
        RetiredChain(folder, chain_id(genesis.body)).require_active()
        uvloop.run(_run(folder, settings, keys, genesis, services, self_check))


def grpc_transport(
    org: OrgId, genesis: Genesis, keys: MemberKeys, listen: str, wiring: Wiring, proxy: Proxy | None = None
) -> GrpcTransport:
    """The transport of a member that listens on `listen`."""

    def refused(refusal: Refusal) -> None:
        if refusal.kind is RefusalKind.BROKE_PROTOCOL and refusal.holder is not None:
            wiring.on_violation(refusal.holder, refusal.reason)

    return GrpcTransport(
        org=org,
        chain=chain_id(genesis.body),
        tls=[TlsKey(secret.key_pem, secret.certificate) for secret in keys.tls],
        members=wiring.members,
        on_message=wiring.on_message,
        on_link=wiring.on_link,
        bulk_server=wiring.bulk_server,
        on_refused=refused,
        listen=listen,
        proxy=proxy,
    )


async def _run(
    folder: Folder,
    settings: Settings,
    keys: MemberKeys,
    genesis: Genesis,
    services: Sequence[MakeService],
    self_check: MakeSelfCheck,
) -> None:
    asyncio.get_running_loop().set_default_executor(WatchedExecutor(thread_name_prefix="asyncio"))
    org = settings.org_id
    proxy = read_proxy(folder.root, settings.network)

    def transport(wiring: Wiring) -> GrpcTransport:
        if settings.log_level == "debug":
            wiring = replace(wiring, on_message=with_transaction_logging(org, wiring.on_message))
        return grpc_transport(org, genesis, keys, settings.listen, wiring, proxy)

    node = MemberNode(
        folder,
        settings,
        keys,
        genesis,
        transport,
        SystemClock(),
    )
    await node.open()
    node.capabilities.append(ReserveUpkeep(folder))
    if settings.log_level == "debug":
        node.capabilities.append(Journal(org, node.store.chain))
    node.capabilities.append(self_check(folder, settings, keys, node.backend.status))
    if settings.metrics.listen is not None:
        # Imported here, because most daemons don't serve metrics.
        from node.app.daemon.metrics import Metrics

        node.capabilities.append(Metrics(settings.metrics.listen, folder, node.store.chain, node.backend))
    node.capabilities.extend(make(folder, settings, node.backend) for make in services)
    # These objects live as long as the daemon, so the garbage collector can skip them.
    gc.collect()
    gc.freeze()
    try:
        operator = OperatorServer(node.backend, folder.root)
        await operator.start()
        try:
            height = node.engine.replica.height
            log.info("running", org=org, chain=node.chain.hex(), height=height, listen=settings.listen)
            async with join_port(node, folder, settings, genesis.body):
                await _run_until_signal(node)
        finally:
            await operator.close()
    finally:
        await node.close()
    log.info("stopped", org=org)


async def _run_until_signal(node: MemberNode) -> None:
    """Run the member until a signal arrives or its disk fails."""
    work = asyncio.ensure_future(node.run())
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, work.cancel)
    try:
        with suppress(asyncio.CancelledError):
            await work
    except ExceptionGroup as group:
        if group.split(OSError)[1] is not None:
            raise
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            # Components with their own task groups raise nested groups.
            error = error.exceptions[0]
        raise error from group
