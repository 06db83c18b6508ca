"""Creates the project's virtual environment from the lock file, and continues the calling script in it.

Uses the standard library only, because it runs before anything is installed. Every script begins with
`environment.enter()`, and must get that far on Python 3.9, which macOS ships.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "deploy" / "requirements.lock"
PYTHON_MIN = (3, 11)
# cel-expr-python has no wheels for later versions.
PYTHON_MAX = (3, 14)
CUDA_NOTICE = (
    "on Linux, pip's default index has the CUDA build of torch, which brings about 4 GB of GPU libraries. For the much "
    "smaller CPU build, press Ctrl-C and run this again with TORCH_INDEX set to the --index-url that "
    'https://pytorch.org/get-started shows for "CPU".'
)


def enter() -> None:
    """Run the calling script again with the environment's Python. Creates the environment if it is not current."""
    home = ROOT / ".venv"
    if Path(sys.prefix) == home and _is_current(home):
        sys.path.insert(0, str(ROOT))
        return
    if not PYTHON_MIN <= sys.version_info[:2] <= PYTHON_MAX:
        _enter_supported_python()
    try:
        _prepare(home)
    except KeyboardInterrupt:
        sys.exit("environment: interrupted; the next run starts over")
    _restart_with(str(home / "bin" / "python"))


def _enter_supported_python() -> None:
    for minor in range(PYTHON_MIN[1], PYTHON_MAX[1] + 1):
        found = shutil.which(f"python3.{minor}")
        if found:
            _restart_with(found)
    cause = ", for which the dependency cel-expr-python has no wheel" if sys.version_info[:2] > PYTHON_MAX else ""
    sys.exit(
        f"Lepton needs Python 3.{PYTHON_MIN[1]} to 3.{PYTHON_MAX[1]}; this is {sys.version.split()[0]}{cause}. "
        f"Install one of them, so that a command such as python3.{PYTHON_MAX[1]} is on your PATH, then run this again."
    )


def _restart_with(python: str) -> None:
    # sys.orig_argv also has the interpreter's options, but is new in Python 3.10.
    arguments = sys.orig_argv[1:] if hasattr(sys, "orig_argv") else sys.argv
    os.execv(python, [python, *arguments])


def _stamp() -> str:
    # The settings of linters and tests, which come last, do not affect what is installed.
    packaging = (ROOT / "pyproject.toml").read_bytes().partition(b"[tool.ruff]")[0]
    inputs = LOCK.read_bytes() + packaging
    return hashlib.sha256(inputs + sys.version.encode()).hexdigest()


def _is_current(home: Path) -> bool:
    stamp = home / "lock.sha256"
    return stamp.is_file() and stamp.read_text() == _stamp()


def _prepare(home: Path) -> None:
    # Two scripts that start at the same time must not both create the environment.
    with open(os.open(ROOT / ".venv.lock", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)) as guard:
        fcntl.flock(guard, fcntl.LOCK_EX)
        if _is_current(home):
            return
        _say(f"creating the environment in {home.name}/ from {LOCK.relative_to(ROOT)} (once; torch is large)")
        try:
            venv.EnvBuilder(with_pip=True, clear=True).create(home)
        except subprocess.CalledProcessError:
            sys.exit("Python's venv module cannot install pip here; on Debian: apt-get install python3-venv")
        install_torch(home)
        _pip(home, "install", "--no-compile", "-r", str(LOCK))
        _pip(home, "install", "--no-deps", "--no-build-isolation", "--editable", str(ROOT))
        # pip would compile on one core. Some packages ship files for other versions of Python, so failures don't count.
        compile_all = [str(home / "bin" / "python"), "-m", "compileall", "-qq", "-j", "0", str(home / "lib")]
        subprocess.run(compile_all, capture_output=True, check=False)
        (home / "lock.sha256").write_text(_stamp())
        _say("the environment is ready")


def install_torch(home: Path) -> None:
    """Install the locked version of torch into an environment, from TORCH_INDEX if that is set."""
    torch = next(line for line in LOCK.read_text().splitlines() if line.startswith("torch=="))
    if index := os.environ.get("TORCH_INDEX"):
        _say("taking torch from TORCH_INDEX")
        # Its dependencies follow from the default index: pip 23.0 rejects some of them from PyTorch's. The URL may
        # contain a password, so it stays out of the command line.
        _pip(home, "install", "--no-compile", "--no-deps", torch, PIP_INDEX_URL=index)
        return
    if sys.platform == "linux":
        _say(CUDA_NOTICE)
    _pip(home, "install", "--no-compile", torch)


def _pip(home: Path, *words: str, **variables: str) -> None:
    _say(f"pip install {Path(words[-1]).name}")
    # Show pip's output only if it fails.
    command = [str(home / "bin" / "python"), "-m", "pip", "--quiet", "--disable-pip-version-check", *words]
    done = subprocess.run(
        command, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    if done.returncode != 0:
        sys.stderr.write(done.stdout)
        sys.exit(f"pip {' '.join(words)} failed; see above. Correct the cause, then run this again.")


def _say(text: str) -> None:
    print(f"environment: {text}", file=sys.stderr, flush=True)
