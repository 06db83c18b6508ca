"""Container limits, read from cgroup folders that the tests create."""

import psutil
import pytest

from node.base.cgroups import CpuLimit, MemoryLimit, cpu_limit, memory_limit, worker_memory_mb
from node.base.machine import usable_cores
from node.edge.compute.usage import machine_memory, whole_machine

MIB = 1 << 20


@pytest.fixture
def machine(tmp_path):
    """Writes a /proc/self and cgroup files. Mounts are (root, folder, type, options)."""

    def write(cgroup, mounts, files):
        lines = ["22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw"]
        for root, folder, kind, options in mounts:
            point = str(tmp_path / folder).replace(" ", "\\040")
            lines.append(f"30 22 0:26 {root} {point} ro,nosuid shared:4 - {kind} cgroup {options}")
        for name, text in {"self/cgroup": cgroup, "self/mountinfo": "\n".join(lines), **files}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")
        return tmp_path / "self"

    return write


def test_a_v2_container_is_the_whole_machine(machine):
    files = {
        "v2/memory.max": 300 * MIB,
        "v2/memory.current": 120 * MIB,
        "v2/memory.stat": f"anon 1\ninactive_file {20 * MIB}",
        "v2/cpu.max": "50000 100000",
        "v2/cpu.stat": "usage_usec 2500000\nuser_usec 1",
    }
    proc = machine("0::/", [("/", "v2", "cgroup2", "rw")], files)

    assert machine_memory(proc) == MemoryLimit(300 * MIB, 100 * MIB)
    assert cpu_limit(proc) == CpuLimit(0.5, 2.5)
    assert (whole_machine(proc).cpu, whole_machine(proc).memory_bytes) == (1, 300 * MIB)


def test_the_tightest_limit_of_all_ancestors_applies(machine):
    files = {
        "v 2/pods/memory.max": 200 * MIB,
        "v 2/pods/cpu.max": "400000 100000",
        "v 2/pods/one/memory.max": 900 * MIB,
        "v 2/pods/one/cpu.max": "150000 100000",
        "v 2/pods/one/app/memory.max": "max",
        "v 2/pods/one/app/cpu.max": "max 100000",
        "v 2/pods/other/memory.max": MIB,
        "memory.max": MIB,
    }
    proc = machine("0::/pods/one/app", [("/", "v 2", "cgroup2", "rw")], files)

    assert (memory_limit(proc).limit_bytes, cpu_limit(proc).cores) == (200 * MIB, 1.5)


@pytest.mark.parametrize(("root", "inside"), [("/docker/abc", ""), ("/", "docker/abc/")], ids=["container", "host"])
def test_v1_beside_an_empty_v2_hierarchy(machine, root, inside):
    files = {
        f"memory/{inside}memory.limit_in_bytes": 300 * MIB,
        f"memory/{inside}memory.usage_in_bytes": 120 * MIB,
        f"memory/{inside}memory.stat": f"inactive_file 1\ntotal_inactive_file {20 * MIB}",
        f"cpu/{inside}cpu.cfs_quota_us": 250000,
        f"cpu/{inside}cpu.cfs_period_us": 100000,
        f"cpu/{inside}cpuacct.usage": 3 * 10**9,
    }
    mounts = [
        (root, "memory", "cgroup", "rw,memory"),
        (root, "cpu", "cgroup", "rw,cpu,cpuacct"),
        ("/", "unified", "cgroup2", "rw"),
    ]
    proc = machine("5:memory:/docker/abc\n3:cpu,cpuacct:/docker/abc\n2:cpuset:/other\n0::/", mounts, files)

    assert (memory_limit(proc), cpu_limit(proc)) == (MemoryLimit(300 * MIB, 100 * MIB), CpuLimit(2.5, 3.0))


@pytest.mark.parametrize(
    ("cgroup", "files"),
    [
        ("0::/", {"v2/memory.max": "max", "v2/cpu.max": "max 100000"}),
        ("0::/", {"v2/memory.max": "", "v2/cpu.max": "1 0"}),
        ("0::/../elsewhere", {"v2/memory.max": MIB, "v2/cpu.max": "1 1"}),
        ("nonsense", {"v2/memory.max": MIB}),
        (
            "1:cpu,memory:/",
            {"v1/memory.limit_in_bytes": 2**63 - 4096, "v1/cpu.cfs_quota_us": -1, "v1/cpu.cfs_period_us": 100000},
        ),
    ],
)
def test_no_limit(machine, cgroup, files):
    proc = machine(cgroup, [("/", "v2", "cgroup2", "rw"), ("/", "v1", "cgroup", "rw,cpu,memory")], files)

    assert (memory_limit(proc), cpu_limit(proc)) == (None, None)


def test_limits_beyond_the_hardware_add_nothing(machine, tmp_path):
    proc = machine("0::/", [("/", "v2", "cgroup2", "rw")], {"v2/memory.max": 1 << 60, "v2/cpu.max": "9999999 1"})

    assert whole_machine(proc).memory_bytes == psutil.virtual_memory().total
    assert usable_cores(proc) == usable_cores(tmp_path / "no-proc")


@pytest.mark.parametrize(
    ("limit", "worker_mb"), [(4096 * MIB, 3072), (1536 * MIB, 1024), (600 * MIB, 500), ("max", None)]
)
def test_the_workers_default_limit_leaves_memory_for_the_daemon(machine, limit, worker_mb):
    proc = machine("0::/", [("/", "v2", "cgroup2", "rw")], {"v2/memory.max": limit})

    assert worker_memory_mb(proc) == worker_mb
