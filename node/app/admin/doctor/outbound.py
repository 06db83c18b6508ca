"""Tests and findings about outbound connections: the proxy, DNS, and whether a candidate reaches a quorum."""

import asyncio
import os
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress

from node.app.admin.daemon_status import DaemonInfo
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import LookupInfo, OutboundInfo, Snapshot, TunnelInfo
from node.app.daemon.joining.download import pending_checkpoint
from node.app.daemon.members import LedgerMembers
from node.app.folder.creation import read_peer_cards
from node.app.folder.introduction import read_introduction
from node.app.folder.proxy import read_proxy
from node.app.folder.settings import Folder, Settings, SettingsError
from node.app.text.member_lists import LISTED_MAX
from node.app.text.units import counted
from node.base.addresses import is_address
from node.base.codec import DecodeError
from node.base.messages import Message, has_code
from node.base.ports import LinkError
from node.base.types import OrgId
from node.edge.storage import FileError, SqliteReader, StoreError, read_genesis
from node.edge.transport import ProxyDenied, ProxyLoginFailed, ProxyUnreachable, Router, host_of
from node.engine.duties import links_needed

PROXY_VARIABLES = ("all_proxy", "grpc_proxy", "http_proxy", "https_proxy")
DNS_SLOW_S = 2.0
ADDRESSES_PER_PEER_MAX = 4


async def probe_outbound(folder: Folder, settings: Settings, connected: Collection[str]) -> OutboundInfo:
    """Time the DNS lookups that the daemon needs, and test the proxy with the peers that are not `connected`.

    If all are, it is tested with one of them: they may have opened the links themselves, which hides a broken proxy.
    """
    # Only the names: the values may contain passwords.
    variables = tuple(sorted(name for name, value in os.environ.items() if value and name.lower() in PROXY_VARIABLES))
    try:
        proxy = read_proxy(folder.root, settings.network)
    except SettingsError as error:
        return OutboundInfo(settings.network.proxy, str(error), variables)
    router = Router(proxy)
    peers = await asyncio.to_thread(_peer_addresses, folder, settings.org_id)
    targets = [(org, at) for org in peers if org != settings.org for at in peers[org][:ADDRESSES_PER_PEER_MAX]]
    # The proxy resolves the names that it is asked to connect to.
    resolved_here = [address for _, address in targets if router.proxy_for(address) is None]
    hosts = sorted({host_of(address) for address in (*resolved_here, *([proxy.address] if proxy else []))})
    lookups = await asyncio.gather(*(_time_lookup(router, host) for host in hosts))
    proxied = [(org, address) for org, address in targets if router.proxy_for(address)]
    unconnected = [(org, address) for org, address in proxied if org not in connected]
    proxied = unconnected or [(org, address) for org, address in proxied if org == proxied[0][0]]
    # Try one first, so that wrong credentials cause a single failed login.
    tunnels = [await _try_tunnel(router, *target) for target in proxied[:1]]
    tunnels += await asyncio.gather(*(_try_tunnel(router, *target) for target in proxied[1:]))
    if not unconnected and any(tunnel.outcome == "failed" for tunnel in tunnels):
        # The proxy works, and a connected peer need not accept connections.
        tunnels = []
    return OutboundInfo(settings.network.proxy, None, variables, tuple(lookups), tuple(tunnels))


def _peer_addresses(folder: Folder, own: OrgId) -> Mapping[str, Sequence[str]]:
    """The addresses that the daemon dials, or will dial at its first start. Other checks report damaged files."""
    with suppress(FileError, StoreError, DecodeError):
        genesis = read_genesis(folder.genesis).body
        stored = read_introduction(folder.root, genesis.digest)
        if not folder.ledger.exists():
            known = genesis.cards if stored is None else stored.introduction.cards
            cards = [*known, *read_peer_cards(folder.root).values()]
            return {card.body.org: list(filter(is_address, card.body.addresses)) for card in cards}
        with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
            members = LedgerMembers(reader, read_peer_cards(folder.root))
            if stored is not None and pending_checkpoint(stored.introduction, own, reader.height()) is not None:
                members.introduce(stored.introduction.cards)
            return {org: members.addresses(org) for org in members.orgs()}
    return {}


async def _time_lookup(router: Router, host: str) -> LookupInfo:
    began_s, failure = time.monotonic(), None
    try:
        await router.resolver.resolve(host)
    except LinkError as error:
        failure = str(error)
    return LookupInfo(host, round(time.monotonic() - began_s, 2), failure)


async def _try_tunnel(router: Router, org: str, address: str) -> TunnelInfo:
    try:
        (await router.connect(address)).close()
    except (ProxyLoginFailed, ProxyUnreachable) as error:
        return TunnelInfo(org, address, "unusable", str(error))
    except ProxyDenied as error:
        return TunnelInfo(org, address, "denied", str(error))
    except LinkError as error:
        return TunnelInfo(org, address, "failed", str(error))
    return TunnelInfo(org, address, "open")


def proxy(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the proxy works, and which peers it does not connect to."""
    outbound = snapshot.outbound
    if outbound.variables:
        message = f"the environment sets {', '.join(outbound.variables)}, which connections to other members ignore"
        advice = "" if outbound.proxy else "if this site requires a proxy, set proxy under [network] in node.toml"
        yield Finding("proxy", Severity.NOTE, message, advice)
    if outbound.proxy is None:
        return
    unusable = outbound.failure or next((one.failure for one in outbound.tunnels if one.outcome == "unusable"), None)
    if unusable is not None:
        yield Finding("proxy", Severity.PROBLEM, unusable, "check [network] in node.toml, then restart the daemon")
        return
    reached = {tunnel.org for tunnel in outbound.tunnels if tunnel.outcome == "open"}
    failures = [tunnel for tunnel in outbound.tunnels if tunnel.org not in reached]
    for tunnel in failures:
        advice = (
            "ask its operator whether it is running and accepts connections. If it too is behind a proxy, the two of "
            "you have no link, and each counts as a failed member for the other: see docs/deploy.md"
        )
        if tunnel.outcome == "denied":
            advice = f"ask the proxy's administrator to allow it (many allow only port 443), or {tunnel.org} to use 443"
        yield Finding("proxy", Severity.WARNING, f"cannot reach {tunnel.org}: {tunnel.failure}", advice)
    if not failures:
        yield Finding("proxy", Severity.OK, f"configured to connect through {outbound.proxy}")


def dns(snapshot: Snapshot) -> Iterator[Finding]:
    """Names that resolve slowly or not at all."""
    lookups = snapshot.outbound.lookups
    if slow := [lookup for lookup in lookups if lookup.seconds >= DNS_SLOW_S]:
        slowest = max(slow, key=lambda lookup: lookup.seconds)
        message = f"DNS is slow: the lookup of {slowest.host} took {slowest.seconds:.1f} s, which delays reconnecting"
        advice = "check that every name server in /etc/resolv.conf responds, or add the name to /etc/hosts"
        yield Finding("dns", Severity.WARNING, message, advice)
    for lookup in lookups:
        if lookup.failure is not None:
            advice = "harmless if that member connects to this one; otherwise check the name and your name servers"
            yield Finding("dns", Severity.NOTE, lookup.failure, advice)


def admission(snapshot: Snapshot) -> Iterator[Finding]:
    """An applicant that waits or downloads, or a candidate that does not start voting because it reaches no quorum."""
    ledger, daemon = snapshot.ledger, snapshot.daemon
    if daemon is not None and daemon.admission is not None:
        advice = "give the members your code, for example by phone. This member then starts voting by itself"
        yield Finding("admission", Severity.NOTE, daemon.admission, advice)
        return
    if daemon is not None and daemon.download is not None:
        yield _download(daemon, daemon.download)
        return
    if ledger is None or ledger.standing != "candidate" or daemon is None or daemon.agreement is None:
        return
    others = set(daemon.agreement.members) - {snapshot.org}
    reached = others & {peer.org for peer in daemon.peers if peer.connected}
    needed = links_needed(len(others))
    if len(reached) < needed:
        members = counted(needed, "member")
        message = f"this organisation remains a candidate until it is connected to {members}; it reaches {len(reached)}"
        advice = f"accept connections from {', '.join(sorted(others - reached))}, or ask them to; see docs/deploy.md"
        yield Finding("admission", Severity.PROBLEM, message, advice)


def _download(daemon: DaemonInfo, progress: str) -> Finding:
    if has_code(progress, "download-forked"):
        return Finding("admission", Severity.PROBLEM, progress, "see docs/members.md#compare-the-roster")
    if any(peer.connected for peer in daemon.peers):
        return Finding("admission", Severity.NOTE, progress, "wait; this member then starts voting by itself")
    failures = [f"{peer.org}: {peer.failure or 'no answer'}" for peer in daemon.peers[:LISTED_MAX]]
    advice = Message.of(
        "allow outbound connections to the members' ports, and ask their operators to run {lepton doctor elsewhere}"
    )
    return Finding("admission", Severity.WARNING, f"{progress} No member is connected. {'; '.join(failures)}", advice)
