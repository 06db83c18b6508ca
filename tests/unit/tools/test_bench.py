"""What the benchmark makes of its measurements, and what it leaves behind: no timing."""

import asyncio
import json
import math
import platform
import sys
from argparse import Namespace
from pathlib import Path

import numpy as np
import pytest

from node.app.practice.processes import ClusterError
from node.base.types import Digest, OrgId
from node.edge.vault.chunks import SEALED_BYTES_MAX
from node.ledger.contracts.training import Phase, TrainingRound
from tests.bench.averaging import BARE_ROUNDS, ROUNDS, VALUES
from tests.bench.bare import _chunks
from tests.bench.command import _measure, _run
from tests.bench.consensus import ORGS, TRANSACTION_BYTES, registration, transaction_bytes
from tests.bench.crew import Crew
from tests.bench.disk import copy_seconds, sync_seconds
from tests.bench.growth import growth
from tests.bench.metrics import Metric, as_json, machine, median_of, percentile, ratio, uses_sha_extensions
from tests.bench.parts import PARTS, chosen_parts
from tests.bench.peers import _correct_rounds, _restarting
from tests.bench.rulings import measure_rulings
from tests.bench.scenarios import classifier_scenarios
from tests.bench.tcp import TcpSettings, chosen_tcp
from tests.bench.traffic import _messages_per_block, ideal_messages
from tests.bench.training import round_seconds

pytestmark = pytest.mark.tier("ci")


def record(number: int, opened_ms: int) -> TrainingRound:
    return TrainingRound(
        training_round=number,
        phase=Phase.CLOSED,
        attempt=0,
        cohort=(OrgId("a"),),
        exponent=0,
        base=Digest(bytes(32)),
        opened_ms=opened_ms,
        commitments=(),
        lates=(),
        missing=(),
        candidates=(),
        dropped=(),
        ranges=(),
        prepared=(),
        haves=(),
        conflicts=(),
        model=None,
    )


@pytest.mark.parametrize(
    ("values", "percent", "expected"),
    [
        ([3.0], 50, 3.0),
        ([1.0, 2.0], 50, 1.0),
        ([3.0, 1.0, 2.0], 50, 2.0),
        ([float(n) for n in range(1, 101)], 50, 50.0),
        ([float(n) for n in range(1, 101)], 90, 90.0),
        ([1.0, 2.0, 3.0], 100, 3.0),
        ([1.0, 2.0, 3.0], 0, 1.0),
    ],
)
def test_percentile_is_a_measured_value(values, percent, expected):
    assert percentile(values, percent) == expected


def test_percentile_of_nothing_is_an_error():
    with pytest.raises(ValueError, match="nothing was measured"):
        percentile([], 50)


def test_ratio_divides_and_keeps_the_raw_numbers():
    metric = ratio("a_over_b", 6.0, 4.0, {"a_s": 6.0, "b_s": 4.0})

    assert metric == Metric("a_over_b", 1.5, {"a_s": 6.0, "b_s": 4.0})


@pytest.mark.parametrize(("over", "under"), [(1.0, 0.0), (0.0, 1.0), (math.nan, 1.0), (1.0, math.inf), (1.0, -1.0)])
def test_ratio_of_what_was_not_measured_is_an_error(over, under):
    with pytest.raises(ValueError, match="a_over_b would be"):
        ratio("a_over_b", over, under, {})


def test_json_holds_machine_flat_figures_and_raw_numbers():
    found = [Metric("x_over_y", 2.0, {"x_ms": 4.0, "y_ms": 2.0}), Metric("z_mb", 91.5)]

    content = json.loads(json.dumps(as_json(found, machine())))

    assert {"cpu", "sha_extensions", "cores", "memory", "python", "platform"} <= set(content["machine"])
    assert content["machine"]["cores"] >= 1
    assert content["figures"] == {"x_over_y": 2.0, "z_mb": 91.5}
    assert content["raw"] == {"x_over_y": {"x_ms": 4.0, "y_ms": 2.0}, "z_mb": {}}


def test_the_parts_give_the_figures_that_were_promised():
    privacy = ("private_auc", "secure_auc_difference", "eight_bit_auc_difference")
    assert {name: part.metrics for name, part in PARTS.items()} == {
        "daemon": ("daemon_idle_mb",),
        "slow-member": ("timed_over_fixed",),
        "large": ("large_daemon_peak_mb",),
        "startup": ("help_over_imports", "status_over_imports"),
        "fixed-tutorial": ("tutorial_over_0_8",),
        "fixed-testing": ("test_network_over_0_8",),
        "simulate": ("simulate_over_loop",),
        "consensus": ("latency_p50_over_rtt", "latency_p99_over_rtt", "tx_rate_over_bound"),
        "consensus-traffic": ("messages_over_ideal", "bytes_over_ideal"),
        "consensus-state": ("block_cost_1m_over_1k",),
        **{
            f"priority-{name}": (f"{name}_cpu_share", f"{name}_p99_dedicated", f"{name}_p99_shared")
            for name in ("normal", "low", "idle")
        },
        "aged": ("aged_single_over_young", "aged_lists_over_young"),
        "memory-rounds": ("memory_growth_rounds",),
        "memory-tasks": ("memory_growth_tasks",),
        "memory-transfers": ("memory_growth_transfers",),
        "catchup": ("catch_up_over_load", "catch_up_over_load_single"),
        "training": ("round_over_training", "epoch_over_pytorch"),
        "training-cnn": ("cnn_round_over_training",),
        "training-mlp": ("mlp_round_over_training",),
        "training-ddp": ("ddp_over_torchrun",),
        "training-script-ddp": ("script_ddp_over_torchrun",),
        "mlp-job": ("mlp_job_over_pytorch",),
        "mlp-check": ("mlp_check_over_pytorch",),
        "predict-row": ("mlp_row_over_0_8", "trees_row_over_0_8"),
        **{f"scenarios-{name}": (f"{name}_together_over_pooled",) for name in classifier_scenarios()},
        **{
            f"privacy-{name}": tuple(f"{name}_{metric}" for metric in privacy[name == "flights" :])
            for name in ("heart", "credit", "drives", "flights")
        },
        **{f"privacy-{name}-attacks": (f"{name}_trimmed_worst_auc",) for name in ("heart", "credit", "drives")},
        "privacy-visits": tuple(f"{unit}_auc_{count}_persons" for count in (100, 1000) for unit in ("row", "person")),
        "sharing": ("add_over_crypto", "fetch_over_stream", "resident_mb"),
        "accuracy-cnn": ("cnn_accuracy_loss_8_bits",),
        "accuracy-lora": ("lora_accuracy_loss_8_bits",),
        **{
            f"accuracy-fedavg-{name}": (f"{name}_loss_gap_over_scatter",)
            for name in ("resnet", "minilm", "recommender")
        },
        "segmentation": ("segmentation_accuracy_loss_8_bits",),
        "sharing-rules": ("decisions_per_s",),
        "averaging": (
            "averaging_over_stream",
            "eight_bit_over_stream",
            "secure_over_plain",
            "trimmed_over_plain",
            "peak_memory_over_model",
        ),
        "peers": (
            "averaging_over_hivemind",
            "averaging_cpu_over_hivemind",
            "secure_over_hivemind",
            "plain_16_over_hivemind_16",
        ),
        "link": (
            "secure_bytes_per_value",
            "secure_narrow_over_full",
            "secure_narrow_over_hivemind",
            "secure_narrow_over_hivemind_16",
            "secure_narrow_over_hivemind_8",
            "secure_narrow_over_full_on_loopback",
        ),
        **{f"scaling-{n}-{kind}": (f"{kind}_{n}_members_s",) for kind in ("plain", "secure") for n in (4, 8, 16)},
        "tables-vault": ("exclude_over_pandas", "join_over_pandas"),
        "tables-workbook": ("workbook_job_new_over_pandas", "workbook_convert_over_pandas"),
        "gigabyte": ("table_speed_over_pyarrow", "table_mb"),
        "sources": ("snapshot_over_copy", "snapshot_memory_growth"),
        "jobcheck": ("job_check_mb",),
        **{f"whole-job-{job}": (f"{job}_job_over_nvflare",) for job in ("short", "long", "large")},
        "script-memory": ("script_new_over_model", "script_check_over_model", "frozen_check_over_model"),
        "private-statistics-1000": ("private_error_over_se_1000", "private_coverage_1000"),
        "private-statistics-50000": ("private_error_over_se_50000", "private_coverage_50000"),
        "wan-delays": ("round_delays",),
        "wan-model": ("big_model_over_minimum",),
        "wan-outbound": ("outbound_round_over_direct",),
        "wan-statistics": ("glm_at_100_ms_s",),
        "statistics-rounds": ("glm_round_over_training_round",),
        "statistics-large": ("glm_over_statsmodels", "glm_memory_over_design"),
        "statistics-mixed": ("mixed_sums", "mixed_cpu_over_lme4"),
        "trees-speed": ("histograms_over_xgboost",),
        "trees-memory": ("tree_memory_over_table",),
        "trees-job": ("tree_job_over_xgboost",),
        **{f"consortium-regression-{size}": (f"regression_blocks_at_{size}",) for size in (4, 20, 64)},
        "consortium-sums": ("blocks_of_500_sums",),
        "consortium-shares": ("share_hashes_at_20",),
        "consortium-trees": ("tree_job_auc_at_64",),
        "consortium-absent": ("others_dropped_at_64",),
        "consortium-ageing": ("aged_table_cpu_over_new",),
        "consortium-daemons": ("daemon_peak_mb_at_20",),
        "wan-cut": ("cut_round_over_deadline",),
        "history": ("history_over_pandas",),
        "linkage": ("linkage_over_openmined", "match_over_openmined"),
        "million-ids": ("linkage_cpu_over_tenth", "linkage_peak_mb"),
        "compute-work": ("wall_over_work",),
        "compute-empty": ("empty_items_over_dask",),
        "compute-killed": ("killed_over_share",),
        "compute-plans": ("plan_over_bound",),
        "compute-fairness": ("jain_index",),
        "web": ("page_kb", "page_over_bare", "viewers_block_p99_over_alone"),
    }


def test_a_parts_own_parts_run_with_it_and_long_ones_only_when_named():
    own = ["consensus", "consensus-traffic", "consensus-state"]

    assert chosen_parts("consensus") == own
    assert chosen_parts("consensus-state") == ["consensus-state"]
    memory = ["memory-rounds", "memory-tasks", "memory-transfers"]
    assert chosen_parts("memory") == memory
    assert chosen_parts(None) == [
        name
        for name in PARTS
        if name
        not in (
            *memory,
            "peers",
            "slow-member",
            "large",
            "link",
            "history",
            "linkage",
            "million-ids",
            "fixed-tutorial",
            "fixed-testing",
            "segmentation",
            "gigabyte",
            "private-statistics-1000",
            "private-statistics-50000",
            "sources",
            "jobcheck",
            "script-memory",
            *chosen_parts("whole-job"),
            "compute-plans",
            "compute-fairness",
            *chosen_parts("scenarios"),
            *chosen_parts("scaling"),
            *chosen_parts("accuracy"),
            *chosen_parts("wan"),
            *chosen_parts("trees"),
            *chosen_parts("consortium"),
            *chosen_parts("priority"),
            *chosen_parts("privacy"),
        )
    ]


def test_growth_shows_memory_that_piles_up_and_is_collected_before_the_end():
    idle = {"flat": 100.0, "leaking": 100.0}
    peaks = {done: {"flat": 150.0, "leaking": 120.0 + 20 * (done % 50)} for done in range(101)}

    metric = growth("growth", 100, peaks, idle, idle)

    assert metric.value == 1100 / 300
    assert (metric.raw["flat_early_peak_mb"], metric.raw["flat_peak_mb"]) == (150, 150)


def test_without_bubblewrap_a_part_that_needs_it_is_skipped_with_the_reason(monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    options = Namespace(parts=["training-mlp"], json=tmp_path / "figures.json", count=1, seed=0)

    assert asyncio.run(_run(options, _measure)) == 0

    reason = "its program runs in the sandbox, and bubblewrap is not installed"
    assert f"skipping training-mlp: {reason}" in capsys.readouterr().out
    assert json.loads(options.json.read_text())["skipped"] == {"training-mlp": reason}


async def test_finished_runs_are_saved_when_a_later_one_fails(tmp_path):
    async def measure(_name, run, _options):
        if run == 3:
            raise ClusterError("no group")
        return [Metric("x", float(run))]

    options = Namespace(parts=["peers"], json=tmp_path / "figures.json", runs=3, seed=0)

    with pytest.raises(ClusterError, match="no group"):
        await _run(options, measure)

    saved = json.loads(options.json.read_text())
    assert (saved["runs"], saved["figures"], saved["unfinished"]) == ({"x": [1, 2]}, {"x": 1.5}, ["peers"])


def test_wan_selects_only_a_congestion_control_that_the_kernel_has_loaded(monkeypatch, tmp_path):
    (tmp_path / "tcp_congestion_control").write_text("cubic\n")
    (tmp_path / "tcp_available_congestion_control").write_text("reno cubic\n")
    monkeypatch.setenv("TCP_SLOW_START_AFTER_IDLE", "0")

    monkeypatch.setenv("TCP_CONGESTION", "reno")
    assert chosen_tcp(tmp_path) == TcpSettings("reno", 0)
    monkeypatch.setenv("TCP_CONGESTION", "bbr")
    with pytest.raises(ClusterError, match="this kernel has only: reno, cubic"):
        chosen_tcp(tmp_path)


def test_runs_give_the_median_of_the_value_and_of_each_raw_number():
    runs = [Metric("x", 9.0, {"a": 1.0}), Metric("x", 1.0, {"a": 7.0, "b": 5.0}), Metric("x", 2.0, {"a": 3.0})]

    assert median_of(runs) == Metric("x", 2.0, {"a": 3.0, "b": 5.0})


@pytest.mark.skipif((sys.platform, platform.machine()) != ("linux", "x86_64"), reason="needs Linux on x86")
@pytest.mark.parametrize("is_masked", [False, True])
async def test_workers_use_sha_extensions_unless_they_are_masked(monkeypatch, tmp_path, is_masked):
    if uses_sha_extensions() is None:
        pytest.skip("this Python links OpenSSL statically")
    (tmp_path / "probe.py").write_text(
        "import json\nfrom tests.bench.metrics import machine\nprint(json.dumps(machine()), flush=True)"
    )
    monkeypatch.setenv("OPENSSL_ia32cap", ":~0x20000000" if is_masked else ":~0x0")
    has_extensions = "sha_ni" in (await asyncio.to_thread(Path("/proc/cpuinfo").read_text)).split()

    async with Crew("probe", [()], tmp_path / "log", {"PYTHONPATH": str(tmp_path)}) as crew:
        _, reported = await crew.hear()

    assert reported["sha_extensions"] is (has_extensions and not is_masked)


SCRIPTED_PEER = """
import itertools, json, sys, time
errors = itertools.cycle(sys.argv[1:])
for line in sys.stdin:
    (word,) = json.loads(line)
    if word == "train":
        error = next(errors)
    if error == "no group":
        answer = None
    else:
        answer = float(error) if word == "check" else time.monotonic()
    print(json.dumps({word: answer}), flush=True)
"""


async def rounds_with_errors(folder, *errors):
    """Conduct one peer that is always right, and one whose averages have these errors in turn."""
    (folder / "peer.py").write_text(SCRIPTED_PEER)
    async with Crew("peer", [("0",), errors], folder / "log", {"PYTHONPATH": str(folder)}) as crew:
        return await _correct_rounds(crew, [[]], ROUNDS)


async def test_a_round_with_a_wrong_average_is_counted_instead_of_timed(tmp_path):
    rounds, wrong = await rounds_with_errors(tmp_path, "0.25", "nan", *["1e-7"] * ROUNDS)

    assert (len(rounds), wrong) == (ROUNDS, 2)


async def test_hivemind_is_started_again_if_it_finds_no_group(tmp_path):
    errors = iter(["no group", "1e-7"])

    async def measure():
        rounds, _ = await rounds_with_errors(tmp_path, next(errors))
        return {"rounds": len(rounds)}

    assert await _restarting(measure) == {"rounds": ROUNDS, "hivemind_restarts": 1}


@pytest.mark.parametrize(("error", "message"), [("0.25", "average was wrong"), ("no group", "found no group")])
async def test_a_peer_that_never_gets_the_average_fails_the_benchmark(tmp_path, error, message):
    with pytest.raises(ClusterError, match=message):
        await _restarting(lambda: rounds_with_errors(tmp_path, error))


@pytest.mark.parametrize(("members", "messages"), [(4, 27), (7, 90), (100, 99 * 201)])
def test_the_fewest_messages_are_a_proposal_and_two_rounds_of_votes(members, messages):
    assert ideal_messages(members) == messages == (members - 1) + 2 * members * (members - 1)


@pytest.mark.tier("release")
def test_four_members_send_half_the_messages_of_that():
    # A proposal, which is its proposer's prepare, and the three others' prepares, each to three members.
    least = 3 * (1 + 3)

    # Over several seeds, because one late prepare makes members send commits for a while.
    mean = sum(_messages_per_block(4, seed) for seed in range(1, 5)) / 4
    assert least <= mean <= ideal_messages(4) / 2


def test_transactions_of_the_load_have_250_bytes_and_each_its_own_data_set():
    assert {transaction_bytes(org) for org in ORGS} == {TRANSACTION_BYTES}
    assert registration(1) != registration(2)
    assert len(registration(0)) == len(registration(999_999_999))


def test_the_disk_is_measured_and_left_as_it_was(tmp_path):
    assert min(sync_seconds(tmp_path)) > 0
    assert copy_seconds(tmp_path, 3 * SEALED_BYTES_MAX) > 0
    assert not list(tmp_path.iterdir())


def test_training_rounds_are_timed_without_the_preparation_the_first_and_the_last():
    records = [record(0, 0), record(1, 5_000), record(2, 9_000), record(3, 9_400), record(4, 10_000)]

    assert round_seconds(records) == [0.4, 0.6]


def test_averaging_moves_100_mb_and_takes_medians():
    assert VALUES * 4 == 100_000_000
    assert BARE_ROUNDS % 2 == 1
    assert ROUNDS % 2 == 1


def test_bare_chunks_are_the_whole_range_in_order():
    values = np.arange(600_001, dtype=np.float32)

    chunks = _chunks(values)

    assert b"".join(chunks) == values.tobytes()
    assert max(len(chunk) for chunk in chunks) == 1 << 20


def test_the_contract_of_the_bench_decides_a_thousand_requests_of_one_block():
    (metric,) = asyncio.run(measure_rulings(blocks=1))

    assert metric.name == "decisions_per_s"
