"""Collects facts about a member from its folder, disk, ports, database and daemon.

Read-only, except for a small temporary file that is used to measure fsync latency.
"""

import asyncio
import fcntl
import hashlib
import os
import secrets
import shutil
import time
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median

from node.app.admin.daemon_status import DaemonInfo, daemon_info
from node.app.admin.doctor.addresses import local_address, probe_host, probe_port
from node.app.admin.doctor.backups import read_backups
from node.app.admin.doctor.damage import with_damage
from node.app.admin.doctor.devices import probe_devices
from node.app.admin.doctor.filesystem import filesystem_type
from node.app.admin.doctor.outbound import probe_outbound
from node.app.admin.doctor.rules import probe_rules
from node.app.admin.doctor.sandbox import probe_sandbox
from node.app.admin.doctor.sign_on import probe_sign_on
from node.app.admin.doctor.snapshot import CardInfo, DiskInfo, FolderInfo, LedgerInfo, PortInfo, Snapshot
from node.app.admin.doctor.sources import probe_sources
from node.app.admin.integrity.stores import STATE_ERRORS
from node.app.consent.datasets.lost_data import LostData, lost_data
from node.app.consent.lifecycle.retirement import RetiredChain
from node.app.daemon.queries.grants import exposures
from node.app.daemon.queries.membership import standing_of
from node.app.folder.formats import newer_files
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings
from node.app.folder.stored_keys import has_keys_of, read_stored_keys
from node.app.folder.voting import read_confirmed_ms
from node.app.text.timestamps import DAY_MS
from node.app.text.versions import installed_cel_version
from node.base.machine import sync_file
from node.base.ownership import whose
from node.base.threads import run_in_thread
from node.base.types import Card, CardBody, Genesis, Height, OrgId
from node.edge.rpc import DaemonUnreachable, OperatorClient, OperatorError
from node.edge.storage import FileError, SqliteReader, StoreError, is_exposed, read_card, read_genesis
from node.edge.storage.keys import KEYS_FOLDER
from node.ledger import system
from node.ledger.contracts import evidence, membership
from node.ledger.contracts.contract import View, view
from node.ledger.errors import LedgerError
from node.ledger.genesis import verify_genesis

PROBES = 5
PROBE_BYTES = 4_096
RECENT_BLOCKS = 1_000
PROBES_S_MAX = 60
MESSAGE_CHARACTERS_MAX = 200


async def gather(root: Path, *, tests_gpus: bool = False, is_full: bool = False) -> Snapshot:
    """Collect the facts about the member in `root`. Raises `SettingsError` if it is not a member's folder."""
    settings, folder = read_settings(root), Folder(root)
    daemon, failure = await _daemon(root) if _is_running(folder) else (None, None)
    snapshot = await asyncio.to_thread(read_member, folder, settings, daemon)
    snapshot = await run_in_thread(partial(with_damage, snapshot, folder, is_full=is_full))
    write_ms, write_failure = await _probe_disk(root)
    listen = local_address(settings.listen)
    addresses = () if snapshot.card is None else snapshot.card.addresses
    # Try each address only once: every attempt costs the daemon an unfinished TLS handshake.
    targets = tuple(dict.fromkeys((listen, *addresses)))
    ports = dict(zip(targets, await asyncio.gather(*map(probe_port, targets)), strict=True))
    connected = [] if daemon is None else [peer.org for peer in daemon.peers if peer.connected]
    outbound = await probe_outbound(folder, settings, connected)
    sandbox, tested_by_daemon = await probe_sandbox(root, ask_daemon=daemon is not None)
    return replace(
        snapshot,
        disk=replace(snapshot.disk, write_ms=write_ms, failure=write_failure),
        ledger=await asyncio.to_thread(_with_grants_and_rules, snapshot.ledger, folder, settings.org_id),
        daemon_failure=failure,
        own_ports=tuple(ports[address] for address in addresses),
        listen_port=ports[listen],
        outbound=outbound,
        host=await probe_host(lookup.host for lookup in outbound.lookups if lookup.failure is None),
        unconfined_because=None if sandbox is None else sandbox.reason,
        sandbox_fix="" if sandbox is None else sandbox.fix,
        sandbox_tested_by_daemon=tested_by_daemon,
        allows_unconfined=settings.learning.unconfined,
        devices=await probe_devices(root, settings, ask_daemon=daemon is not None, trains=tests_gpus),
        managed_cluster=settings.compute.cluster,
        sources=await probe_sources(root, settings),
        sign_on=await probe_sign_on(root, settings),
    )


def read_member(folder: Folder, settings: Settings, daemon: DaemonInfo | None) -> Snapshot:
    """The facts that are cheap enough for the daemon to read regularly. Blocks, but neither writes nor connects."""
    damaged: list[str] = []
    newer = tuple(map(str, newer_files(folder)))
    card = _card(folder, damaged)
    genesis = _genesis(folder, damaged)
    ledger, disk = _ledger_and_disk(folder, settings.org_id, damaged)
    return Snapshot(
        now_ms=time.time_ns() // 1_000_000,
        org=settings.org,
        listen=settings.listen,
        folder=FolderInfo(
            _missing(folder),
            _exposed(folder, settings.passphrase_file),
            # In a newer release's folder, a file that cannot be read is no sign of damage.
            () if newer else tuple(damaged),
            folder.votes.exists(),
            newer,
            genesis is not None and RetiredChain(folder, genesis.body.digest).is_retired,
        ),
        card=None if card is None else _card_info(card),
        disk=disk,
        backups=read_backups(folder, settings),
        ledger=ledger,
        daemon=daemon,
        daemon_failure=None,
        has_twin=folder.twin.exists(),
        confirmed_ms=read_confirmed_ms(folder),
        own_ports=(),
        listen_port=PortInfo(settings.listen, False, "not tested"),
    )


def _is_running(folder: Folder) -> bool:
    """Whether a daemon holds the folder's lock. Raises `SettingsError` if this user may not open it."""
    try:
        descriptor = os.open(folder.lock, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
    except PermissionError as error:
        raise SettingsError(whose(folder.root)) from error
    except OSError:
        return False
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False


def _missing(folder: Folder) -> tuple[str, ...]:
    required = (folder.card, folder.genesis)
    return tuple(str(path.relative_to(folder.root)) for path in required if not path.exists())


def _exposed(folder: Folder, passphrase_file: str | None) -> tuple[str, ...]:
    root = folder.root
    # The organisation key may be a link to a disk that is kept offline.
    keys = filter(os.path.exists, sorted((root / KEYS_FOLDER).glob("*.key")))
    exposed = [path for path in keys if path.stat().st_mode & 0o077]
    if passphrase_file is not None and is_exposed(root / passphrase_file):
        exposed.append(root / passphrase_file)
    return tuple(str(path.relative_to(root) if path.is_relative_to(root) else path) for path in exposed)


def _card(folder: Folder, damaged: list[str]) -> Card | None:
    if not folder.card.exists():
        return None
    try:
        return read_card(folder.card)
    except FileError as error:
        damaged.append(str(error))
        return None


def _genesis(folder: Folder, damaged: list[str]) -> Genesis | None:
    if not folder.genesis.exists():
        return None
    try:
        verify_genesis(genesis := read_genesis(folder.genesis))
    except (FileError, LedgerError) as error:
        damaged.append(str(error))
        return None
    return genesis


def _card_info(card: Card) -> CardInfo:
    body = card.body
    return CardInfo(body.sequence, body.node_key.hex(), _sha256(body.tls_certificate), body.addresses)


def _ledger_and_disk(folder: Folder, org: OrgId, damaged: list[str]) -> tuple[LedgerInfo | None, DiskInfo]:
    ledger, blocks, per_day = None, 0, 0.0
    if folder.ledger.exists():
        try:
            reader = SqliteReader(folder.ledger, frozen=True)
            try:
                ledger = replace(
                    _ledger(reader, org),
                    stored_keys=_stored_keys(folder, reader, org, damaged),
                    folder_has_keys=_has_keys(folder, reader, org),
                    lost_data=_lost_data(folder, reader, org, damaged),
                )
                blocks, per_day = ledger.height, _blocks_per_day(reader)
            finally:
                reader.close()
        except StoreError as error:
            damaged.append(str(error))
        except STATE_ERRORS as error:
            damaged.append(f"the state in {folder.ledger} is damaged: {error}")
    size = sum(path.stat().st_size for path in folder.root.glob(f"{folder.ledger.name}*"))
    free = shutil.disk_usage(folder.root).free
    return ledger, DiskInfo(free, None, None, size, blocks, per_day, filesystem_type(folder.ledger))


def _with_grants_and_rules(ledger: LedgerInfo | None, folder: Folder, org: OrgId) -> LedgerInfo | None:
    """Add the facts that take a scan of the state."""
    if ledger is None:
        return None
    try:
        with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
            return replace(ledger, exposures=exposures(reader, org), rule_mistakes=tuple(probe_rules(reader, org)))
    except STATE_ERRORS:
        return ledger  # The ledger's own check reports its damage.


def _ledger(reader: SqliteReader, org: OrgId) -> LedgerInfo:
    members = view(reader, membership.NAME)
    head, parameters, quorums = system.head(reader), system.parameters(reader), system.quorums(reader)
    card = membership.card_of(members, org)
    return LedgerInfo(
        height=head.height,
        head_time_ms=head.time_ms,
        heartbeat_ms=parameters.heartbeat_ms,
        time_tolerance_ms=parameters.time_tolerance_ms,
        standing=standing_of(members, org),
        votes=org in quorums.next.keys,
        card_sequence=None if card is None else card.body.sequence,
        node_key=key.hex() if (key := quorums.next.keys.get(org)) is not None else None,
        certificates=tuple(_sha256(der) for der in membership.certificates_of(members, org)),
        tls_until_ms={
            name: entry.tls_until_ms
            for name, entry in membership.statuses(members)
            if entry.state in (membership.State.CANDIDATE, membership.State.MEMBER)
        },
        queue=tuple(_describe_change(queued.change) for _, queued in membership.queue(members)),
        motions=sum(1 for _ in membership.open_motions(members)),
        revoked=() if card is None else revoked_keys(members, card.body),
        contradiction=max(
            ((fault.first.height, fault.time_ms) for fault in evidence.faults(view(reader, evidence.NAME), org)),
            default=None,
        ),
        cel_coming=tuple(
            coming for coming in membership.cel_coming(members, head.height) if coming[1] != installed_cel_version()
        ),
        protocol=members.protocol,
        upgrade_votes={
            entry.motion.protocol: entry.supporters
            for _, entry in membership.open_motions(members)
            if isinstance(entry.motion, membership.Upgrade) and entry.until_ms >= head.time_ms
        },
    )


def _stored_keys(folder: Folder, reader: SqliteReader, org: OrgId, damaged: list[str]) -> tuple[str, ...]:
    card = membership.card_of(view(reader, membership.NAME), org)
    try:
        return () if card is None else tuple(name.name.lower() for name in read_stored_keys(folder.root, card.body))
    except FileError as error:
        damaged.append(str(error))
        return ()


def _lost_data(folder: Folder, reader: SqliteReader, org: OrgId, damaged: list[str]) -> tuple[LostData, ...]:
    try:
        return tuple(lost_data(folder, org, reader))
    except (OSError, ValueError) as error:
        damaged.append(f"cannot compare the vault with the ledger: {error}")
        return ()


def _has_keys(folder: Folder, reader: SqliteReader, org: OrgId) -> bool:
    card = membership.card_of(view(reader, membership.NAME), org)
    try:
        return card is not None and has_keys_of(folder.root, read_card(folder.card).body, card.body)
    except FileError:
        # Other checks report the missing or damaged file.
        return False


def revoked_keys(members: View, body: CardBody) -> tuple[str, ...]:
    """Which of the card's keys the members have revoked, by their names in `lepton keys`."""
    keys = {
        "organisation": body.organisation_key,
        "node": body.node_key,
        "tls": membership.fingerprint(body.tls_certificate),
        "data": body.data_key,
    }
    return tuple(name for name, key in keys.items() if membership.is_revoked(members, body.org, key))


def _describe_change(change: membership.Change) -> str:
    match change:
        case membership.Join():
            return f"{change.org} joins"
        case membership.Departure():
            return f"{change.org} leaves"
        case membership.Rekey():
            return f"{change.org} changes its node key"


def _blocks_per_day(reader: SqliteReader) -> float:
    """The current rate of blocks, measured over the last `RECENT_BLOCKS`."""
    top = reader.height()
    low = max(1, top - RECENT_BLOCKS)
    newest, oldest = reader.block(top), reader.block(Height(low))
    if top <= low or newest is None or oldest is None:
        return 0.0
    span_ms = newest.block.header.time_ms - oldest.block.header.time_ms
    return (top - low) * DAY_MS / span_ms if span_ms > 0 else 0.0


async def _probe_disk(root: Path) -> tuple[float | None, str | None]:
    """Like `_time_writes`, but a disk that hangs doesn't keep the doctor from reporting."""
    try:
        async with asyncio.timeout(PROBES_S_MAX):
            return await run_in_thread(partial(_time_writes, root))
    except TimeoutError:
        return None, f"{PROBES} small writes did not finish in {PROBES_S_MAX} s"


def _time_writes(root: Path) -> tuple[float | None, str | None]:
    """Returns the median time of a synced write in ms and None, or None and the error."""
    path = root / f".doctor.{secrets.token_hex(6)}"
    durations_ms = []
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            for _ in range(PROBES):
                start = time.perf_counter()
                os.write(descriptor, bytes(PROBE_BYTES))
                sync_file(descriptor)
                durations_ms.append((time.perf_counter() - start) * 1000)
        finally:
            os.close(descriptor)
            path.unlink(missing_ok=True)
    except OSError as error:
        return None, error.strerror or str(error)
    return round(median(durations_ms), 2), None


async def _daemon(root: Path) -> tuple[DaemonInfo | None, str | None]:
    async with OperatorClient(root) as client:
        try:
            return daemon_info(await client.status()), None
        except DaemonUnreachable:
            # The error's own message says to start the daemon, but it is running, as it holds the lock.
            return None, "it is still starting, or it is stuck"
        except OperatorError as error:
            return None, str(error)[:MESSAGE_CHARACTERS_MAX]


def _sha256(der: bytes) -> str:
    return hashlib.sha256(der).hexdigest()
