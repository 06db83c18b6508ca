"""Creates the project's virtual environment from the lock file, and continues the calling script in it.

Uses the standard library only, because it runs before anything is installed. Every script begins with
`environment.enter()`.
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


def enter() -> None:
    """Run the calling script again with the environment's Python. Creates the environment if it is not current."""
    home = ROOT / ".venv"
    if Path(sys.prefix) == home and _is_current(home):
        sys.path.insert(0, str(ROOT))
        return
    if sys.version_info < PYTHON_MIN:
        _enter_newer_python()
    _prepare(home)
    python = str(home / "bin" / "python")
    os.execv(python, [python, *sys.orig_argv[1:]])


def _enter_newer_python() -> None:
    for minor in range(PYTHON_MIN[1], PYTHON_MIN[1] + 4):
        found = shutil.which(f"python3.{minor}")
        if found:
            os.execv(found, [found, *sys.orig_argv[1:]])
    sys.exit(f"Lepton needs Python 3.11 or newer; this is {sys.version.split()[0]}. Install it, then run this again.")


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
        torch = next(line for line in LOCK.read_text().splitlines() if line.startswith("torch=="))
        _pip(home, "install", "--no-compile", torch)
        _pip(home, "install", "--no-compile", "-r", str(LOCK))
        _pip(home, "install", "--no-deps", "--no-build-isolation", "--editable", str(ROOT))
        # pip would compile on one core. Some packages ship files for other versions of Python, so failures don't count.
        compile_all = [str(home / "bin" / "python"), "-m", "compileall", "-qq", "-j", "0", str(home / "lib")]
        subprocess.run(compile_all, capture_output=True, check=False)
        (home / "lock.sha256").write_text(_stamp())
        _say("the environment is ready")


def _pip(home: Path, *words: str) -> None:
    _say(f"pip install {Path(words[-1]).name}")
    # Show pip's output only if it fails.
    command = [str(home / "bin" / "python"), "-m", "pip", "--quiet", "--disable-pip-version-check", *words]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        sys.stderr.write(done.stdout)
        sys.exit(f"pip {' '.join(words)} failed; see above. Correct the cause, then run this again.")


def _say(text: str) -> None:
    print(f"environment: {text}", file=sys.stderr, flush=True)
