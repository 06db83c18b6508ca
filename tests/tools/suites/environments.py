"""What the setups need before pytest starts.

Each public function returns the command that starts pytest, and may set variables for it. Extra packages go into
build/, never into the project's environment: ordinary tests must show that Lepton works without them.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import venv
from collections.abc import Callable
from importlib.metadata import distribution
from pathlib import Path

from packaging.requirements import Requirement

from node.base.sandbox.sandbox import sandbox_failure
from tests.tools import ROOT, podman

BUILD = ROOT / "build"
MLFLOW = "mlflow>=3,<4"
NODE_MODULES = ("axe-core@4", "oidc-provider@8")
WITHOUT_MINIMUM = ("lepton", "torch", "types-", "mypy", "ruff", "flwr")
"""Prefixes of the requirements that `minimums` does not install from the index."""
_OWN_NETWORK = ("unshare", "--user", "--map-root-user", "--net")
# Inside a namespace, pytest cannot clear away what earlier runs left for other users.
_OWN_TEMPORARY_FOLDER = (
    "bash",
    "-c",
    """folder=$(mktemp -d) && trap 'chmod -R u+rwX "$folder"; rm -rf "$folder"' EXIT && "$@" --basetemp="$folder" """,
    "bash",
)


def project() -> list[str]:
    """The project's own environment."""
    return [sys.executable, "-m", "pytest"]


def sandbox() -> list[str]:
    """Exits unless bubblewrap works."""
    if (failure := sandbox_failure()) is not None:
        sys.exit(f"The sandbox tests cannot run: {failure.reason}. To run them, {failure.fix}.")
    return project()


def integrations() -> list[str]:
    """Flower, the training frameworks and the reference libraries."""
    return _project_with("integrations", "integrations.lock")


def programs() -> list[str]:
    """The packages that the pretrained programs and the how-tos import."""
    return _project_with("programs", "integrations.lock", "programs.lock")


def slurm() -> list[str]:
    """dask-jobqueue. The tests start Slurm's daemons themselves."""
    _require("slurm-wlm munge", "munged", "slurmctld", "slurmd", "sbatch")
    return _project_with("slurm", "slurm.lock")


def clouds() -> list[str]:
    """A network namespace with only loopback, because the mock invents public addresses."""
    _require("iproute2", "unshare", "ip")
    with_loopback = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    return [*_OWN_TEMPORARY_FOLDER, *_OWN_NETWORK, *with_loopback, *_project_with("clouds", "clouds.lock")]


def networks() -> list[str]:
    """Network and mount namespaces, which the tests reconfigure."""
    _require("iproute2 nftables tinyproxy-bin", "unshare", "nsenter", "ip", "nft", "tinyproxy")
    _note_host_network()
    return [*_OWN_TEMPORARY_FOLDER, *_OWN_NETWORK, "--mount", *project()]


def containers() -> list[str]:
    """The image, and namespaces in which the tests add bridges and firewall rules."""
    podman.require_podman()
    podman.build_image()
    _note_host_network()
    # Podman waits until an init process has reaped a container's monitor.
    return [*_OWN_TEMPORARY_FOLDER, *podman.UNSHARE, "--net", "catatonit", "--", *project()]


def manifests() -> list[str]:
    """kubernetes-validate, which includes the schemas."""
    return _project_with("manifests", "manifests.lock")


def browser() -> list[str]:
    """Playwright, axe-core and oidc-provider, and on Debian also nginx if it is missing."""
    _require("npm", "npm")
    playwright = BUILD / "playwright"
    if not playwright.is_dir():
        _pip(Path(sys.prefix), "install", "--target", playwright, "playwright")
    if not all((BUILD / "node_modules" / module.partition("@")[0]).is_dir() for module in NODE_MODULES):
        subprocess.run(["npm", "install", "--silent", "--no-save", "--prefix", BUILD, *NODE_MODULES], check=True)
    nginx = BUILD / "nginx"
    os.environ["PATH"] += f"{os.pathsep}{nginx}/usr/sbin"
    if not shutil.which("nginx") and shutil.which("apt-get"):
        # Unpacked rather than installed, which would need root and start a service.
        nginx.mkdir(exist_ok=True)
        subprocess.run(["sh", "-c", "apt-get download nginx && dpkg --extract nginx_*.deb ."], cwd=nginx, check=True)
    return [*project(), "-o", f"pythonpath=. '{playwright}'"]


def laptop() -> list[str]:
    """uv, which resolves requirements for other platforms. The tests create the client's environments."""
    _require("nginx openssl", "nginx", "openssl")
    if not (BUILD / "uv").is_dir():
        _pip(Path(sys.prefix), "install", "--target", BUILD / "uv", "uv")
    os.environ["PATH"] += f"{os.pathsep}{BUILD}/uv/bin"
    return project()


def mlflow() -> list[str]:
    """An environment for the MLflow server. The members run in the project's."""
    home = Path(os.environ.get("LEPTON_MLFLOW", BUILD / "mlflow")).absolute()

    def create() -> None:
        venv.EnvBuilder(with_pip=True).create(home)
        _pip(home, "install", "--no-compile", MLFLOW)

    _create_if_changed(home, [MLFLOW], create)
    os.environ["LEPTON_MLFLOW"] = str(home)
    return project()


def minimums() -> list[str]:
    """The oldest allowed version of every dependency but torch, which is borrowed to save a download of several GB."""
    home = Path(os.environ.get("LEPTON_MINIMUMS", BUILD / "minimums")).absolute()
    metadata = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    groups = [metadata["dependencies"], *metadata["optional-dependencies"].values()]
    bounds = [line for group in groups for line in group if not line.startswith(WITHOUT_MINIMUM)]
    _create_if_changed(home, bounds, lambda: _install_oldest(home, bounds))
    python = str(home / "venv" / "bin" / "python")
    # The oldest version that can be installed may be newer than the bound, if another package requires that.
    code = "import sys, importlib.metadata as m; print(*(f'{name}=={m.version(name)}' for name in sys.argv[1:]))"
    subprocess.run([python, "-c", code, "torch", *(Requirement(line).name for line in bounds)], check=True)
    return [python, "-m", "pytest"]


def _install_oldest(home: Path, bounds: list[str]) -> None:
    venv.EnvBuilder(clear=True, symlinks=True).create(home / "venv")
    if not (home / "uv").exists():
        _pip(Path(sys.prefix), "install", "--target", home / "uv", "uv")
    (home / "excludes.txt").write_text("torch\n")
    install = [home / "uv" / "bin" / "uv", "pip", "install", "--quiet", "--system-certs"]
    install += ["--python", home / "venv" / "bin" / "python", "--excludes", home / "excludes.txt"]
    subprocess.run([*install, "--resolution", "lowest-direct", "--only-binary", ":all:", *bounds], check=True)
    subprocess.run([*install, "--no-deps", "--editable", ROOT], check=True)

    torch = distribution("torch")
    (packages,) = (home / "venv").glob("lib/python*/site-packages")
    for name in {file.parts[0] for file in torch.files} - {".."}:
        shutil.copytree(torch.locate_file(name), packages / name, copy_function=_link_or_copy)
    requirements = map(Requirement, torch.requires)
    needed = [str(one) for one in requirements if one.marker is None or one.marker.evaluate({"extra": ""})]
    # The tests of scripts/environment.py run pip.
    subprocess.run([*install, *needed, "pip"], check=True)


def _project_with(name: str, *lock_names: str) -> list[str]:
    """A copy of the project's environment, with the pinned packages of these files installed over it."""
    home = BUILD / name
    locks = [ROOT / "tests" / "external" / lock for lock in lock_names]

    def create() -> None:
        venv.EnvBuilder(clear=True, symlinks=True).create(home)
        packages = Path(sysconfig.get_path("purelib"))
        copy = home / packages.relative_to(sys.prefix)
        shutil.copytree(packages, copy, copy_function=_link_or_copy, dirs_exist_ok=True)
        # The how-tos run this command, which names its interpreter.
        command = Path(shutil.copy(Path(sys.prefix, "bin", "lepton"), home / "bin"))
        command.write_text(command.read_text().replace(sys.prefix, str(home)))
        requirements = [f"--requirement={lock}" for lock in locks]
        _pip(home, "install", "--no-compile", "--no-deps", "--no-build-isolation", *requirements)
        subprocess.run([home / "bin" / "python", "-m", "pip", "check"], check=True)

    inputs = [path.read_text() for path in (Path(sys.prefix, "lock.sha256"), *locks)]
    _create_if_changed(home, inputs, create)
    # The tests import a small part of these packages, so compiling on first use is faster than compiling all of them.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    return [str(home / "bin" / "python"), "-m", "pytest"]


def _create_if_changed(home: Path, inputs: list[str], create: Callable[[], None]) -> None:
    """Create an environment, unless it was completed from the same inputs."""
    stamp = home / "inputs.txt"
    wanted = "\n".join([str(ROOT), str(home), sys.version, *inputs])
    if stamp.exists() and stamp.read_text() == wanted:
        return
    print(f"Creating the environment in {home}", file=sys.stderr, flush=True)
    stamp.unlink(missing_ok=True)
    create()
    stamp.write_text(wanted)


def _link_or_copy(source: str, target: str) -> None:
    """Hard links are safe, because pip replaces files. Symbolic links would lead outside of what the sandbox mounts."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)


def _pip(home: Path, *arguments: str | Path) -> None:
    pip = [home / "bin" / "python", "-m", "pip", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, *arguments], check=True)


def _require(debian_packages: str, *commands: str) -> None:
    """Put the system's commands on the PATH, and exit if one of these is missing."""
    os.environ["PATH"] += f"{os.pathsep}/usr/sbin"
    if missing := [name for name in commands if shutil.which(name) is None]:
        sys.exit(f"Cannot find {', '.join(missing)}. On Debian, run: sudo apt install {debian_packages}")


def _note_host_network() -> None:
    """Tests that reconfigure the network check that they are not in this namespace."""
    os.environ["LEPTON_HOST_NETWORK"] = os.readlink("/proc/self/ns/net")
