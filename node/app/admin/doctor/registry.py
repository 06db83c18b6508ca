"""Lists every check of a member, and says which ones the daemon runs by itself."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from node.app.admin.doctor.backups import backup_age
from node.app.admin.doctor.clocks import clocks, ledger_ahead
from node.app.admin.doctor.compute import compute
from node.app.admin.doctor.congestion import congestion_control
from node.app.admin.doctor.data import missing_data, released_data
from node.app.admin.doctor.devices import devices
from node.app.admin.doctor.filesystem import network_filesystem
from node.app.admin.doctor.finding import Finding
from node.app.admin.doctor.findings import daemon, disk, folder, keys, progress, training, waiting
from node.app.admin.doctor.inbound import ports
from node.app.admin.doctor.kernels import kernels
from node.app.admin.doctor.network import links
from node.app.admin.doctor.outbound import admission, dns, proxy
from node.app.admin.doctor.permits import unconfirmed_permits
from node.app.admin.doctor.quorum import quorum
from node.app.admin.doctor.releases import protocol, versions
from node.app.admin.doctor.rules import mistaken_rules
from node.app.admin.doctor.sandbox import programs
from node.app.admin.doctor.sign_on import sign_on
from node.app.admin.doctor.snapshot import Snapshot
from node.app.admin.doctor.sources import sources
from node.app.admin.doctor.storage import coverage, divergence
from node.app.admin.doctor.unattended import failed_renewal, twin, unconfirmed_date
from node.app.admin.integrity.journal import journal_parts
from node.app.admin.integrity.keys import key_parts
from node.app.admin.integrity.ledger import ledger_parts
from node.app.admin.integrity.models import model_parts
from node.app.admin.integrity.stores import Part, Stores
from node.app.admin.integrity.vault import copy_parts, own_parts
from node.app.admin.integrity.votes import vote_parts


@dataclass(frozen=True, slots=True)
class Check:
    """Judges the facts in a snapshot."""

    examine: Callable[[Snapshot], Iterable[Finding]]
    watches: str | None = None
    """The area of its findings, if the daemon runs it too. It then gets only the facts of `read_member`."""


@dataclass(frozen=True, slots=True)
class Store:
    """Verifies stored files. Both the doctor and the daemon do that, at their own pace."""

    watches: str
    """The area of its findings."""
    parts: Callable[[Stores], Iterable[Part]]
    is_large: bool = False
    """The daemon scrubs a large store slowly, and reads a small one at every check."""

    def examine(self, snapshot: Snapshot) -> list[Finding]:
        """The damage that was found in it."""
        return [finding for finding in snapshot.damage if finding.area == self.watches]


CHECKS: tuple[Check | Store, ...] = (
    Check(folder, watches="folder"),
    Check(daemon, watches="daemon"),
    Check(progress),
    Store("keys", key_parts),
    Check(keys, watches="keys"),
    Check(twin, watches="keys"),
    Check(failed_renewal, watches="keys"),
    Check(disk, watches="disk"),
    Check(network_filesystem, watches="disk"),
    Check(backup_age, watches="backups"),
    Check(ports),
    Check(proxy),
    Check(dns),
    Check(clocks, watches="clocks"),
    Check(ledger_ahead, watches="clocks"),
    Check(unconfirmed_date, watches="clocks"),
    Check(links),
    Check(congestion_control),
    Check(admission),
    Check(quorum),
    Check(training),
    Check(compute),
    Check(waiting),
    Store("votes", vote_parts),
    Check(divergence, watches="ledger"),
    Store("ledger", ledger_parts, is_large=True),
    Store("models", model_parts, is_large=True),
    Store("vault", own_parts, is_large=True),
    Store("copies", copy_parts, is_large=True),
    Check(coverage),
    Store("permits", journal_parts),
    Check(unconfirmed_permits),
    Check(mistaken_rules),
    Check(missing_data, watches="data"),
    Check(released_data),
    Check(sources),
    Check(sign_on),
    Check(programs),
    Check(devices),
    Check(kernels),
    Check(protocol),
    Check(versions),
)
WATCHED = tuple(check for check in CHECKS if check.watches is not None)
SMALL_STORES = tuple(check for check in CHECKS if isinstance(check, Store) and not check.is_large)
LARGE_STORES = tuple(check for check in CHECKS if isinstance(check, Store) and check.is_large)
PRIVATE_AREAS = ("daemon", "copies")
"""Their findings can quote data, or names that another member chose, so notifications leave the text out."""


def examine(snapshot: Snapshot, checks: Iterable[Check | Store] = CHECKS) -> list[Finding]:
    """The findings of each check in turn, most severe first."""
    findings = []
    for check in checks:
        findings += sorted(check.examine(snapshot), key=lambda finding: -finding.severity)
    return findings
