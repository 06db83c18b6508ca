"""Serves Prometheus metrics at `/metrics`: the member's status, and ledger counters since startup.

Every series exists from the start, so a disconnected peer reports 0 instead of being absent. docs/monitoring.md
describes the metrics.
"""

import asyncio
import math
import shutil
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import cast

import structlog
from prometheus_client import CollectorRegistry, ProcessCollector, start_http_server
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from node.app.daemon.handlers import Backend
from node.app.daemon.work_metrics import latest_score, leases_by_role, public_loss, remaining_items
from node.app.folder.settings import Folder
from node.app.text.timestamps import now_ms
from node.base.codec import decode
from node.base.ports import ChainReader, StateReader, Writes
from node.base.types import Card, Height, OrgId, final_votes
from node.edge.rpc import shapes
from node.engine.capability import Capability
from node.engine.containment import FatalError, contain_errors
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobEvent, is_query

log = structlog.get_logger()

READ_TIMEOUT_S = 10.0
ROWS = ("training", "validation")

Samples = Iterable[tuple[tuple[str, ...], float]]
"""Pairs of label values and a metric value."""


class Metrics(Capability):
    """Counts ledger events and serves the metrics over HTTP."""

    def __init__(self, listen: str, folder: Folder, chain: ChainReader, backend: Backend) -> None:
        """`listen` is `host:port`."""
        self.listening = asyncio.Event()
        self._listen = listen
        self._folder = folder
        self._chain = chain
        self._backend = backend
        self._counts: Counter[str] = Counter()

    async def run(self) -> None:
        """Serve until cancelled. Raises `FatalError` if the address cannot be bound."""
        loop = asyncio.get_running_loop()
        registry = CollectorRegistry()
        registry.register(_Reader(lambda: asyncio.run_coroutine_threadsafe(self._read(), loop).result(READ_TIMEOUT_S)))
        ProcessCollector(registry=registry)
        host, _, port = self._listen.rpartition(":")
        try:
            server, _ = start_http_server(int(port), host.strip("[]"), registry)
        except OSError as error:
            raise FatalError(f"cannot serve metrics on {self._listen} (set in node.toml): {error}") from error
        self.listening.set()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.to_thread(server.shutdown)
            server.server_close()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Count the block's round changes, transactions and events."""
        header, receipts = self._chain.certified_header(height), self._chain.receipts(height)
        if header is None or receipts is None:
            return
        self._counts["round_changes"] += final_votes(header.certificate)[1]
        for receipt in receipts:
            self._counts["accepted" if receipt.accepted else "refused"] += 1
            for event in receipt.events:
                match event.contract, event.name:
                    case "training", "closed":
                        closed = decode(JobEvent, event.body)
                        # Round 0 prepares the job.
                        if closed.training_round > 0 and not is_query(view(self._backend.state, CONTRACT), closed.job):
                            self._counts["training_rounds"] += 1
                    case "access", "fetched":
                        self._counts["fetches"] += 1

    async def _read(self) -> list[Metric]:
        """All metrics of the member. Runs on the daemon's loop, because the status is read there."""
        status = self._backend.status()
        ledger_bytes = self._folder.ledger.stat().st_size if self._folder.ledger.exists() else 0
        metrics = [
            *_ledger(status, self._counts),
            *_peers(status["peers"]),
            _gauge("problem", "Findings of the self-check", _by_label(status.get("problems", {})), "area"),
            _gauge("disk_free_bytes", "Free space in the member's folder", shutil.disk_usage(self._folder.root).free),
            _gauge("ledger_bytes", "Size of the ledger's database", ledger_bytes),
        ]
        # A failed scrape would hide the finding about a damaged store, and report the daemon as down.
        with contain_errors(lambda error: log.warning("some metrics are missing", error=repr(error))):
            metrics += await self._read_stores(status)
        return metrics

    async def _read_stores(self, status: shapes.Status) -> list[Metric]:
        """The metrics that need the ledger's state or the journal of permits."""
        job, card = status["job"], self._backend.card()
        awaited = [] if job is None else self._backend.jobs(bytes.fromhex(job))[0]["awaited"]
        # After a job has ended, its metrics stay until the next one begins.
        last = status["worked_on"]
        trained = None if last is None else cast(shapes.Job, self._backend.jobs(bytes.fromhex(last))[0])
        pending = await self._backend.inbox_counts()
        certificate_until_ms = decode(Card, card).body.tls_until_ms if card else 0
        return [
            *_training(status, self._counts, awaited),
            *_quality(status, trained),
            *_work(status, self._backend.state),
            _gauge("approvals_pending", "Decisions that wait for this member's operator", _by_label(pending), "kind"),
            _gauge(
                "certificate_expiry_timestamp_seconds", "Expiry of the TLS certificate", certificate_until_ms / 1000
            ),
        ]


class _Reader(Collector):
    """Collects fresh metrics for each scrape."""

    def __init__(self, read: Callable[[], list[Metric]]) -> None:
        self._read = read

    def describe(self) -> list[Metric]:
        """Return nothing, so that the registry doesn't call `collect` during registration."""
        return []

    def collect(self) -> list[Metric]:
        return self._read()


def _ledger(status: shapes.Status, counts: Counter[str]) -> Iterator[Metric]:
    outcomes = [((outcome,), counts[outcome]) for outcome in ("accepted", "refused")]
    yield _gauge("height", "Height of the newest block", status["height"])
    yield _gauge("last_block_timestamp_seconds", "Timestamp of the newest block", status["head_time_ms"] / 1000)
    yield _gauge("votes", "1 while this member's votes on blocks count", status["votes"])
    yield _gauge("quorum", "Votes needed for a block", (status["agreement"] or {}).get("quorum", 0))
    yield _counter("round_changes", "Rounds that ended without a block", [((), counts["round_changes"])])
    yield _gauge("transactions_waiting", "Transactions in the mempool", status["pending"])
    yield _counter("transactions", "Transactions in blocks, by outcome", outcomes, "outcome")


def _peers(peers: list[shapes.Peer]) -> Iterator[Metric]:
    linked = [((peer["org"],), peer["connected"]) for peer in peers]
    heights = [((peer["org"],), peer["height"] or 0) for peer in peers]
    faults = [((peer["org"],), (peer["conduct"] or {}).get("faults", 0)) for peer in peers]
    traffic = [
        ((peer["org"], purpose, direction), peer.get("traffic", {}).get(f"{purpose}_{direction}", 0))
        for peer in peers
        for purpose in ("control", "bulk")
        for direction in ("sent", "received")
    ]
    yield _gauge("peer_linked", "1 while the peer is connected", linked, "peer")
    yield _gauge("peer_height", "Last height that the peer reported, or 0", heights, "peer")
    yield _counter("peer_faults", "Protocol violations by the peer", faults, "peer")
    yield _counter("peer_bytes", "Bytes exchanged with the peer", traffic, "peer", "purpose", "direction")


def _training(status: shapes.Status, counts: Counter[str], awaited: list[str]) -> Iterator[Metric]:
    orgs = [status["org"], *(peer["org"] for peer in status["peers"])]
    waits = [((org,), org in awaited) for org in orgs]
    yield _gauge("training", "1 while this member participates in a running job", status["job"] is not None)
    yield _gauge("training_awaited", "1 while the training round waits for this organisation", waits, "org")
    yield _counter("training_rounds", "Finished training rounds of all jobs", [((), counts["training_rounds"])])
    yield _counter("fetches", "Data sets that members fetched from each other", [((), counts["fetches"])])


def _quality(status: shapes.Status, job: shapes.Job | None) -> Iterator[Metric]:
    loss = public_loss(status["loss"], job)
    yield _gauge(
        "training_round", "Round of the job that this member last trained", job["training_round"] if job else 0
    )
    yield _gauge("training_loss", "This member's training loss in its last round", loss)
    yield _gauge("model_score", "Mean validation metric of the job's newest evaluated model", latest_score(job))
    boosting = None if job is None else job["boosting"]
    losses = (boosting["training_loss"], boosting["validation_loss"]) if boosting else (None, None)
    samples = [((rows,), math.nan if loss is None else loss) for rows, loss in zip(ROWS, losses, strict=True)]
    rounds = (boosting["rounds"] or 0) if boosting else 0
    yield _gauge("boosting_round", "Finished boosting rounds of the job that this member last trained", rounds)
    yield _gauge("boosting_loss", "That job's loss on all members' rows, if it trains trees", samples, "rows")


def _work(status: shapes.Status, state: StateReader) -> Iterator[Metric]:
    org = OrgId(status["org"])
    remaining, leases = remaining_items(state, org), leases_by_role(state, org, now_ms(state))
    counts = {role: len(entries) for role, entries in leases.items()}
    cores = {role: sum(lease.amount.cpu for lease in entries) for role, entries in leases.items()}
    carried = [
        ((peer["org"], direction), status["lent_bytes"].get(peer["org"], {}).get(direction, 0))
        for peer in status["peers"]
        for direction in ("sent", "received")
    ]
    yield _gauge("compute_up", "0 while this member's Dask cluster cannot be used", status["compute_error"] is None)
    yield _gauge("compute_cores", "Cores available to task items", status["machines"]["cpu"])
    yield _gauge("tasks_active", "This member's unfinished tasks", len(remaining))
    yield _gauge("task_items_remaining", "Items of those tasks without an accepted result", sum(remaining))
    yield _gauge("task_ranges_running", "Ranges of items that this member is running", len(status["task_ranges"]))
    yield _gauge("leases", "Leases that this member holds, provides or waits for", _by_label(counts), "role")
    yield _gauge("lease_cores", "Cores in those leases", _by_label(cores), "role")
    yield _counter("lent_bytes", "Bytes of the peer's task inputs, results and replicas", carried, "peer", "direction")


def _by_label(values: dict[str, int]) -> Samples:
    return [((label,), value) for label, value in values.items()]


def _gauge(name: str, help_text: str, value: float | Samples, *labels: str) -> Metric:
    family = GaugeMetricFamily(f"lepton_{name}", help_text, labels=labels)
    for values, number in [((), value)] if isinstance(value, int | float) else value:
        family.add_metric(values, number)
    return family


def _counter(name: str, help_text: str, samples: Samples, *labels: str) -> Metric:
    """Build a counter. The client library appends `_total` to its name."""
    family = CounterMetricFamily(f"lepton_{name}", help_text, labels=labels)
    for values, number in samples:
        family.add_metric(values, number)
    return family
