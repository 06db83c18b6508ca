"""The list of the benchmark's parts."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.practice.plan import read_scenario
from node.base.sandbox.sandbox import why_not
from tests.bench import compute, consortium, fedavg, large_model, narrow_accuracy, table_commands
from tests.bench.aged import AGED_METRICS, JOBS, measure_aged
from tests.bench.averaging import (
    AVERAGING_METRICS,
    SCALING_MEMBERS,
    measure_averaging,
    measure_scaling,
)
from tests.bench.catchup import measure_catch_up
from tests.bench.consensus import measure_consensus
from tests.bench.daemon import measure_daemon
from tests.bench.default_model import measure_mlp_check, measure_mlp_job
from tests.bench.distributed import measure_ddp
from tests.bench.fixed_costs import measure_testing, measure_tutorial
from tests.bench.growth import COUNT, measure_growth
from tests.bench.history import HISTORY_ROWS, measure_history
from tests.bench.link import LINK_METRICS, LINK_ROUNDS, measure_link
from tests.bench.linkage import IDS, OPENMINED_METRICS, SCALING_METRICS, measure_linkage, measure_many_ids
from tests.bench.many_daemons import DAEMONS, measure_restarts
from tests.bench.metrics import Metric
from tests.bench.mixed import measure_mixed
from tests.bench.namespaces import why_unavailable
from tests.bench.peers import PEERS_METRICS, measure_peers
from tests.bench.priority import PRIORITIES, measure_priority, priority_metrics
from tests.bench.privacy import ENCODING_METRICS, METRICS, measure_attacks, measure_privacy
from tests.bench.privacy_units import UNIT_METRICS, measure_units
from tests.bench.private_statistics import STUDIES, measure_private, private_metrics
from tests.bench.regression import measure_far_apart, measure_large, measure_rounds
from tests.bench.rulings import measure_rulings
from tests.bench.scenarios import SEEDS, classifier_scenarios, measure_scenario
from tests.bench.script_memory import MODEL_MB, SCRIPT_MEMORY_METRICS, measure_script_memory
from tests.bench.script_ranks import measure_script_ddp
from tests.bench.sharing import measure_sharing
from tests.bench.simulation import measure_simulation
from tests.bench.single_row import ROW_METRICS, measure_single_row
from tests.bench.slow_member import ROUNDS as SLOW_MEMBER_ROUNDS
from tests.bench.slow_member import measure_slow_member
from tests.bench.sources import measure_sources
from tests.bench.startup import COMMANDS, measure_startup
from tests.bench.state import measure_state
from tests.bench.tables import LARGE_MB, measure_tables
from tests.bench.traffic import measure_traffic
from tests.bench.training import measure_round_and_epoch, measure_training, mlp_scenario
from tests.bench.trees import measure_job, measure_speed, measure_tree_memory
from tests.bench.wan import measure_big_model, measure_cut, measure_delays, measure_outbound
from tests.bench.web import measure_web
from tests.bench.whole_job import WHOLE_JOBS, measure_whole_job, whole_job_metric
from tests.bench.whole_tables import PATIENTS
from tests.tools.postgres import NOT_INSTALLED, programs
from tests.tools.previous_release import RELEASE_0_8

SECONDS_MAX = 900


@dataclass(frozen=True, slots=True)
class Place:
    """Where a part works."""

    root: Path
    """A folder for the part alone, empty."""
    count: int
    """How many rounds, tasks or the like the part runs."""
    seed: int
    """Of the generated data, in the parts on whole jobs and commands."""


@dataclass(frozen=True, slots=True)
class Benchmark:
    """One part: its metrics' names, and how they are taken."""

    metrics: tuple[str, ...]
    measure: Callable[[Place], Awaitable[list[Metric]]]
    count: int = 0
    """The default of `--count`, if the part has a length."""
    on_request: bool = False
    """Runs only when it is named."""
    needs_sandbox: bool = False
    needs_namespaces: bool = False
    needs_own_network: bool = False
    needs_postgresql: bool = False
    needs_release: bool = False
    seconds_max: int | None = SECONDS_MAX
    """The time limit without `--count`. None for a part that needs far more than three minutes on two idle cores."""

    def why_skipped(self) -> str | None:
        """Why this machine cannot measure the part; None if it can."""
        if self.needs_postgresql and programs() is None:
            return NOT_INSTALLED
        if self.needs_release and (reason := RELEASE_0_8.why_unavailable()):
            return reason
        if self.needs_own_network and (reason := why_unavailable(["ip"])):
            return reason
        if self.needs_namespaces:
            return why_unavailable()
        reason = why_not() if self.needs_sandbox else None
        return None if reason is None else f"its program runs in the sandbox, and {reason}"


def part_names() -> tuple[str, ...]:
    """What may be asked for: a part, or the first words of several."""
    names = (name for part in PARTS for name in (part.partition("-")[0], part))
    return tuple(dict.fromkeys(names))


def chosen_parts(name: str | None) -> list[str]:
    """The part of this name and those that belong to it; without a name, all that are not on request."""
    if name is None:
        return [part for part in PARTS if not PARTS[part].on_request]
    return [part for part in PARTS if part == name or part.startswith(f"{name}-")]


def _consortium(metric: str, measure: Callable[[], list[Metric]]) -> Benchmark:
    return Benchmark((metric,), lambda _place: asyncio.to_thread(measure), on_request=True, seconds_max=None)


def _whole_job(job: str) -> Benchmark:
    return Benchmark(
        (whole_job_metric(job),),
        lambda place: asyncio.to_thread(measure_whole_job, place.root, job),
        on_request=True,
        needs_sandbox=True,
        needs_own_network=True,
        seconds_max=None,
    )


def _growth(workload: str) -> Benchmark:
    return Benchmark(
        (f"memory_growth_{workload}",),
        lambda place: measure_growth(place.root, workload, place.count),
        COUNT,
        on_request=True,
    )


def _privacy(scenario: str, metrics: tuple[str, ...] = METRICS) -> Benchmark:
    return Benchmark(
        tuple(f"{scenario}_{metric}" for metric in metrics),
        lambda place: measure_privacy(place.root, scenario, metrics),
        on_request=True,
    )


def _attacks(scenario: str) -> Benchmark:
    return Benchmark(
        (f"{scenario}_trimmed_worst_auc",), lambda place: measure_attacks(place.root, scenario), on_request=True
    )


def _accuracy(model: str, measure: Callable[[Path, int], list[Metric]]) -> Benchmark:
    return Benchmark(
        (f"{model}_accuracy_loss_8_bits",),
        lambda place: asyncio.to_thread(measure, place.root, place.count),
        narrow_accuracy.SEEDS,
        on_request=True,
    )


def _fedavg(workload: str) -> Benchmark:
    return Benchmark(
        (f"{workload}_loss_gap_over_scatter",),
        lambda place: asyncio.to_thread(fedavg.measure_fedavg, place.root, workload, place.count),
        fedavg.ROUNDS,
        on_request=True,
        seconds_max=None,
    )


def _private_statistics(rows: int) -> Benchmark:
    return Benchmark(
        private_metrics(rows),
        lambda place: asyncio.to_thread(measure_private, rows, place.count),
        STUDIES,
        on_request=True,
    )


def _priority(priority: str) -> Benchmark:
    return Benchmark(priority_metrics(priority), lambda place: measure_priority(place.root, priority), on_request=True)


def _scenario(name: str) -> Benchmark:
    return Benchmark(
        (f"{name}_together_over_pooled",),
        lambda place: measure_scenario(place.root, name, place.count),
        SEEDS,
        on_request=True,
    )


def _scaling(members: int, kind: str) -> Benchmark:
    return Benchmark(
        (f"{kind}_{members}_members_s",), lambda place: measure_scaling(place.root, kind, members), on_request=True
    )


PARTS: Mapping[str, Benchmark] = {
    "daemon": Benchmark(("daemon_idle_mb",), lambda place: measure_daemon(place.root)),
    "startup": Benchmark(tuple(COMMANDS), lambda place: measure_startup(place.root)),
    "fixed-tutorial": Benchmark(
        ("tutorial_over_0_8",),
        lambda place: asyncio.to_thread(measure_tutorial, place.root),
        on_request=True,
        needs_release=True,
    ),
    "fixed-testing": Benchmark(
        ("test_network_over_0_8",),
        lambda place: asyncio.to_thread(measure_testing, place.root),
        on_request=True,
        needs_release=True,
    ),
    "simulate": Benchmark(
        ("simulate_over_loop",), lambda place: asyncio.to_thread(measure_simulation, place.root, place.seed)
    ),
    "consensus": Benchmark(
        ("latency_p50_over_rtt", "latency_p99_over_rtt", "tx_rate_over_bound"),
        lambda place: measure_consensus(place.root),
    ),
    "consensus-traffic": Benchmark(("messages_over_ideal", "bytes_over_ideal"), lambda place: measure_traffic()),
    "consensus-state": Benchmark(("block_cost_1m_over_1k",), lambda place: measure_state(place.root)),
    **{f"priority-{priority}": _priority(priority) for priority in PRIORITIES},
    "aged": Benchmark(tuple(AGED_METRICS), lambda place: measure_aged(place.count), JOBS),
    "memory-rounds": _growth("rounds"),
    "memory-tasks": _growth("tasks"),
    "memory-transfers": _growth("transfers"),
    "catchup": Benchmark(
        ("catch_up_over_load", "catch_up_over_load_single"), lambda place: measure_catch_up(place.root)
    ),
    "training": Benchmark(
        ("round_over_training", "epoch_over_pytorch"), lambda place: measure_round_and_epoch(place.root)
    ),
    "training-cnn": Benchmark(
        ("cnn_round_over_training",),
        lambda place: measure_training(place.root, "cnn_round_over_training", read_scenario("digits"), 8),
    ),
    "training-mlp": Benchmark(
        ("mlp_round_over_training",),
        lambda place: measure_training(place.root, "mlp_round_over_training", mlp_scenario(), 5),
        needs_sandbox=True,
    ),
    "training-ddp": Benchmark(("ddp_over_torchrun",), lambda place: measure_ddp(place.root)),
    "training-script-ddp": Benchmark(("script_ddp_over_torchrun",), lambda place: measure_script_ddp(place.root)),
    "mlp-job": Benchmark(
        ("mlp_job_over_pytorch",), lambda place: measure_mlp_job(place.root, place.count, place.seed), PATIENTS
    ),
    "mlp-check": Benchmark(
        ("mlp_check_over_pytorch",),
        lambda place: asyncio.to_thread(measure_mlp_check, place.root, place.count, place.seed),
        PATIENTS,
    ),
    "predict-row": Benchmark(
        ROW_METRICS, lambda place: asyncio.to_thread(measure_single_row, place.root, place.seed), needs_release=True
    ),
    "slow-member": Benchmark(
        ("timed_over_fixed",),
        lambda place: measure_slow_member(place.root, place.count),
        SLOW_MEMBER_ROUNDS,
        on_request=True,
        needs_sandbox=True,
    ),
    "statistics-rounds": Benchmark(("glm_round_over_training_round",), lambda place: measure_rounds(place.root)),
    "statistics-large": Benchmark(
        ("glm_over_statsmodels", "glm_memory_over_design"), lambda place: measure_large(place.root)
    ),
    "statistics-mixed": Benchmark(("mixed_sums", "mixed_cpu_over_lme4"), lambda place: measure_mixed(place.root)),
    "trees-speed": Benchmark(
        ("histograms_over_xgboost",), lambda place: asyncio.to_thread(measure_speed, place.root), on_request=True
    ),
    "trees-memory": Benchmark(
        ("tree_memory_over_table",), lambda place: measure_tree_memory(place.root), on_request=True
    ),
    "trees-job": Benchmark(
        ("tree_job_over_xgboost",),
        lambda place: measure_job(place.root, place.count, place.seed),
        PATIENTS,
        on_request=True,
    ),
    **{
        f"consortium-regression-{members}": _consortium(
            f"regression_blocks_at_{members}", partial(consortium.measure_regression, members)
        )
        for members in (4, 20, 64)
    },
    "consortium-sums": _consortium("blocks_of_500_sums", consortium.measure_long_query),
    "consortium-shares": _consortium("share_hashes_at_20", consortium.measure_shares),
    "consortium-trees": _consortium("tree_job_auc_at_64", consortium.measure_trees),
    "consortium-absent": _consortium("others_dropped_at_64", consortium.measure_absence),
    "consortium-ageing": Benchmark(
        ("aged_table_cpu_over_new",),
        lambda place: asyncio.to_thread(consortium.measure_ageing, place.count),
        consortium.QUERIES,
        on_request=True,
        seconds_max=None,
    ),
    "consortium-daemons": Benchmark(
        ("daemon_peak_mb_at_20",),
        lambda place: measure_restarts(place.root, place.count),
        DAEMONS,
        on_request=True,
        seconds_max=None,
    ),
    **{f"scenarios-{name}": _scenario(name) for name in classifier_scenarios()},
    **{f"privacy-{scenario}": _privacy(scenario) for scenario in ("heart", "credit", "drives")},
    **{f"privacy-{scenario}-attacks": _attacks(scenario) for scenario in ("heart", "credit", "drives")},
    # The only table whose model is large enough for 8-bit leaves.
    "privacy-flights": _privacy("flights", ENCODING_METRICS),
    "privacy-visits": Benchmark(UNIT_METRICS, lambda place: measure_units(place.root), on_request=True),
    "accuracy-cnn": _accuracy("cnn", narrow_accuracy.measure_cnn),
    "accuracy-lora": _accuracy("lora", narrow_accuracy.measure_lora),
    **{f"accuracy-fedavg-{workload}": _fedavg(workload) for workload in fedavg.WORKLOADS},
    "segmentation": _accuracy("segmentation", narrow_accuracy.measure_segmentation),
    "sharing-rules": Benchmark(("decisions_per_s",), lambda place: measure_rulings()),
    "sharing": Benchmark(
        ("add_over_crypto", "fetch_over_stream", "resident_mb"),
        lambda place: measure_sharing(place.root),
    ),
    "history": Benchmark(
        ("history_over_pandas",),
        lambda place: asyncio.to_thread(measure_history, place.root, place.count),
        HISTORY_ROWS,
        on_request=True,
    ),
    "linkage": Benchmark(OPENMINED_METRICS, lambda place: measure_linkage(place.root), on_request=True),
    "million-ids": Benchmark(
        SCALING_METRICS, lambda place: measure_many_ids(place.root, place.count), IDS, on_request=True, seconds_max=None
    ),
    "compute-work": Benchmark(("wall_over_work",), lambda place: compute.measure_work(place.root)),
    "compute-empty": Benchmark(("empty_items_over_dask",), lambda place: compute.measure_empty(place.root)),
    "compute-killed": Benchmark(("killed_over_share",), lambda place: compute.measure_killed(place.root)),
    "compute-plans": Benchmark(
        ("plan_over_bound",),
        lambda place: asyncio.to_thread(compute.measure_plan, place.count),
        compute.SIMULATED_ITEMS,
        on_request=True,
    ),
    "compute-fairness": Benchmark(
        ("jain_index",),
        lambda place: asyncio.to_thread(compute.measure_fairness, place.count),
        compute.SIMULATED_MINUTES,
        on_request=True,
    ),
    "web": Benchmark(
        ("page_kb", "page_over_bare", "viewers_block_p99_over_alone"),
        lambda place: measure_web(place.root),
    ),
    "averaging": Benchmark(AVERAGING_METRICS, lambda place: measure_averaging(place.root)),
    "peers": Benchmark(PEERS_METRICS, lambda place: measure_peers(place.root), on_request=True),
    "link": Benchmark(
        LINK_METRICS,
        lambda place: measure_link(place.root, place.count),
        LINK_ROUNDS,
        on_request=True,
        needs_namespaces=True,
    ),
    **{f"scaling-{count}-{kind}": _scaling(count, kind) for count in SCALING_MEMBERS for kind in ("plain", "secure")},
    "large": Benchmark(
        ("large_daemon_peak_mb",),
        lambda place: large_model.measure(place.root, place.count),
        large_model.MODEL_MB,
        on_request=True,
        needs_sandbox=True,
        seconds_max=None,
    ),
    "tables-vault": Benchmark(
        table_commands.VAULT_METRICS,
        lambda place: table_commands.measure_vault_commands(place.root, place.count, place.seed),
        table_commands.VAULT_ROWS,
    ),
    "tables-workbook": Benchmark(
        table_commands.WORKBOOK_METRICS,
        lambda place: asyncio.to_thread(table_commands.measure_workbook_commands, place.root, place.count, place.seed),
        table_commands.WORKBOOK_ROWS,
    ),
    "gigabyte": Benchmark(
        ("table_speed_over_pyarrow", "table_mb"),
        lambda place: measure_tables(place.root, LARGE_MB),
        on_request=True,
    ),
    "sources": Benchmark(
        ("snapshot_over_copy", "snapshot_memory_growth"),
        lambda place: measure_sources(place.root),
        on_request=True,
        needs_postgresql=True,
    ),
    "jobcheck": Benchmark(
        ("job_check_mb",), lambda place: table_commands.measure_job_check(place.root), on_request=True
    ),
    **{f"whole-job-{job}": _whole_job(job) for job in WHOLE_JOBS},
    "script-memory": Benchmark(
        SCRIPT_MEMORY_METRICS,
        lambda place: asyncio.to_thread(measure_script_memory, place.root, place.count),
        MODEL_MB,
        on_request=True,
        needs_sandbox=True,
    ),
    "private-statistics-1000": _private_statistics(1_000),
    "private-statistics-50000": _private_statistics(50_000),
    "wan-delays": Benchmark(("round_delays",), lambda place: measure_delays(place.root), on_request=True),
    "wan-model": Benchmark(("big_model_over_minimum",), lambda place: measure_big_model(place.root), on_request=True),
    "wan-outbound": Benchmark(
        ("outbound_round_over_direct",), lambda place: measure_outbound(place.root), on_request=True
    ),
    "wan-statistics": Benchmark(("glm_at_100_ms_s",), lambda place: measure_far_apart(place.root), on_request=True),
    "wan-cut": Benchmark(("cut_round_over_deadline",), lambda place: measure_cut(place.root), on_request=True),
}
