"""Each cause of a bubblewrap failure gets its own diagnosis.

tests/external/sandbox/test_deployment.py provokes some.
"""

import pytest

from node.base.sandbox.sandbox_failure import diagnose

DENIED = "bwrap: No permissions to create new namespace, likely because the kernel does not allow it."
LIMIT = "bwrap: Creating new namespace failed: nesting depth or /proc/sys/user/max_*_namespaces exceeded (ENOSPC)"
UBUNTU = {"sys/kernel/apparmor_restrict_unprivileged_userns": "1\n", "self/attr/current": "unconfined\n"}
FILTERED = {"self/status": "Name:\tlepton\nSeccomp:\t2\nSeccomp_filters:\t1\n"}
DOCKER = UBUNTU | FILTERED | {"self/attr/current": "docker-default (enforce)\n"}


@pytest.mark.parametrize(
    ("stderr", "files", "reason", "fix"),
    [
        ("bwrap: Unknown option --disable-userns", UBUNTU, "too old", "0.8.0"),
        ("bwrap: setting up uid map: Permission denied", UBUNTU, "AppArmor restricts", "bwrap.apparmor"),
        ("bwrap: loopback: Failed RTM_NEWADDR: Operation not permitted", UBUNTU | FILTERED, "AppArmor", "profile"),
        (LIMIT, {"sys/user/max_user_namespaces": "0\n"}, "user.max_user_namespaces is 0", "enable"),
        (DENIED, {"sys/kernel/unprivileged_userns_clone": "0\n"} | FILTERED, "userns_clone is 0", "enable"),
        (DENIED, DOCKER, "seccomp", "filter"),
        ("bwrap: Can't mkdir parents for /: Function not implemented", FILTERED, "seccomp", "filter"),
        ("bwrap: pivot_root: Operation not permitted", DOCKER, "seccomp", "filter"),
        ("bwrap: Failed to make / slave: Permission denied", DOCKER, "profile docker-default forbids", "without"),
        ("bwrap: Can't mount proc on /newroot/proc: Operation not permitted", UBUNTU, "masks", "unmask"),
        (LIMIT, DOCKER, "ENOSPC", "that error"),
        ("bwrap: setting up uid map: Permission denied", {}, "uid map", "that error"),
        ("", UBUNTU, "exit code 3", "that error"),
    ],
)
def test_diagnosis(tmp_path, stderr, files, reason, fix):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    failure = diagnose(stderr, 3, tmp_path)

    assert reason in failure.reason
    assert fix in failure.fix
