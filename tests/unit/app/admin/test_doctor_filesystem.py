"""The doctor's warning about network file systems."""

from dataclasses import replace
from types import SimpleNamespace

import psutil
import pytest

from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.filesystem import filesystem_type
from tests.unit.app.admin.test_doctor import HEALTHY


@pytest.mark.parametrize(
    ("folder", "expected"), [("share/ada", "nfs4"), ("link", "nfs4"), ("share/disk/ada", "xfs"), ("shared", "ext4")]
)
def test_the_innermost_visible_mount_decides(tmp_path, monkeypatch, folder, expected):
    (tmp_path / "link").symlink_to(tmp_path / "share")
    share = tmp_path.resolve() / "share"
    mounts = [("/", "ext4"), (share, "autofs"), (share, "nfs4"), (share / "disk", "xfs")]
    table = [SimpleNamespace(mountpoint=str(path), fstype=kind) for path, kind in mounts]
    monkeypatch.setattr(psutil, "disk_partitions", lambda all: table)

    assert filesystem_type(tmp_path / folder / "ledger.sqlite") == expected


@pytest.mark.parametrize(("kind", "warnings"), [("nfs4", 1), ("cifs", 1), ("fuse.sshfs", 1), ("ext4", 0), ("", 0)])
def test_only_network_file_systems_get_a_warning(kind, warnings):
    findings = examine(replace(HEALTHY, disk=replace(HEALTHY.disk, filesystem=kind)))

    assert [f.severity for f in findings if f"network file system ({kind})" in f.says] == [Severity.WARNING] * warnings
