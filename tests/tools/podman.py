"""Builds deploy/Containerfile with Podman, in a store of its own and without an image registry.

For `scripts/image` and the containers suite. The machine's own images, containers and networks are never used.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote

from tests.tools import ROOT

CACHE = Path(os.environ.get("LEPTON_IMAGE_CACHE") or Path.home() / ".cache" / "lepton-image").resolve()
IMAGE = "localhost/lepton"
SUITE = "bookworm"
BASE_IMAGE = f"localhost/python:3.14-slim-{SUITE}"
_PYTHON_LIBRARIES = "libexpat1,libffi8,libncursesw6,libreadline8,libsqlite3-0,libssl3,ca-certificates"
PACKAGES = "podman podman-compose runc netavark aardvark-dns catatonit iptables iproute2 debootstrap"
_COMMANDS = ("podman", "podman-compose", "runc", "catatonit", "iptables", "ip", "debootstrap")
# When the command ends, so do its processes and mounts.
UNSHARE = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]

# crun fails on hybrid cgroups, and Podman's default ulimits can exceed the hard limits of a virtual machine.
_CONTAINERS_CONF = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
pull_policy = "never"
tmp_dir = "{folder}/tmp"
[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
"""
_STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{folder}/storage"
runroot = "{folder}/run"
[storage.options]
additionalimagestores = {stores}
"""


def require_podman() -> None:
    """Exit with instructions unless this machine can build the image."""
    os.environ["PATH"] += os.pathsep + "/usr/sbin"
    if missing := [name for name in _COMMANDS if shutil.which(name) is None]:
        sys.exit(f"Cannot find {', '.join(missing)}. On Debian, run: sudo apt install {PACKAGES}")
    if os.geteuid() != 0:
        sys.exit("Run this as root, with sudo --preserve-env.")
    if not os.environ.get("TORCH_INDEX"):
        sys.exit(
            "Set TORCH_INDEX to the index of PyTorch's CPU build (see docs/deploy.md). "
            "If PIP_FIND_LINKS has the CPU wheel, set it to pip's usual index."
        )


def configure(folder: Path) -> dict[str, str]:
    """The variables that make Podman keep its state in `folder`. It can also read the images in the cache."""
    folder.mkdir(parents=True, exist_ok=True)
    stores = [] if folder == CACHE else [str(CACHE / "storage")]
    (folder / "containers.conf").write_text(_CONTAINERS_CONF.format(folder=folder))
    (folder / "storage.conf").write_text(_STORAGE_CONF.format(folder=folder, stores=stores))
    return {"CONTAINERS_CONF": str(folder / "containers.conf"), "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf")}


def build_image() -> None:
    """Build the checkout into the cache, as `IMAGE`. Exits if that fails."""
    environment = os.environ | configure(CACHE)

    def run(*command: str | Path) -> None:
        if code := subprocess.call([*UNSHARE, *command], env=environment, umask=0o022):
            sys.exit(f"{command[0]} failed with exit code {code}.")

    with tempfile.TemporaryDirectory(dir=CACHE) as name:
        work = Path(name)
        if subprocess.call([*UNSHARE, "podman", "image", "exists", BASE_IMAGE], env=environment):
            run("debootstrap", "--variant=minbase", f"--include={_PYTHON_LIBRARIES}", SUITE, work / "base")
            _add_python(work / "base")
            run("tar", "--create", "--file", work / "base.tar", "--exclude=*.deb", "--directory", work / "base", ".")
            path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
            run("podman", "import", "--change", path, work / "base.tar", BASE_IMAGE)
        # The host's network reaches the package mirrors without a bridge or firewall rules.
        options = ["--pull=never", "--network=host", "--format=docker", "--layers", "--build-arg=TORCH_INDEX"]
        options += [*_package_configuration(work), "--tag", IMAGE, "--file", str(ROOT / "deploy" / "Containerfile")]
        run("podman", "build", *options, ROOT)


def _add_python(root: Path) -> None:
    """Copy this machine's Python into a Debian root, which then stands in for Python's official image."""
    prefix = Path(sys.base_prefix).resolve()
    if prefix == Path("/usr"):
        sys.exit("Run this with a Python that is installed in a folder of its own, not in /usr.")
    shutil.copytree(prefix, root / prefix.relative_to("/"), symlinks=True, dirs_exist_ok=True)
    command = root / "usr/local/bin/python3.14"
    if not command.exists():
        command.symlink_to(prefix / "bin/python3.14")


def _package_configuration(work: Path) -> list[str]:
    """Volumes that give the build this machine's apt options, its PIP_* variables and the files that those name."""
    apt = subprocess.run(["apt-config", "dump", "Acquire"], capture_output=True, text=True, check=True).stdout
    (work / "apt.conf").write_text("".join(line for line in apt.splitlines(True) if "IndexTargets" not in line))
    volumes = {"/etc/apt/apt.conf": work / "apt.conf", "/etc/pip.conf": work / "pip.conf"}

    def mounted(word: str) -> str:
        path = Path(unquote(word.removeprefix("file://")))
        if not (path.is_absolute() and path.exists()):
            return word
        # Not at the same path, which a Debian package may need to write.
        volumes[f"/run/host{path}"] = path
        return word.replace("file://", "file:///run/host") if word.startswith("file://") else f"/run/host{path}"

    pip = {name[4:].lower(): value.split() for name, value in os.environ.items() if name.startswith("PIP_")}
    lines = [f"{name} = {' '.join(map(mounted, words))}\n" for name, words in pip.items()]
    (work / "pip.conf").write_text("[global]\n" + "".join(lines))
    return [f"--volume={source}:{target}:ro" for target, source in volumes.items()]
