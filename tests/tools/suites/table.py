"""The setups: what tests need besides the project's environment, such as R or a browser. `--with` names one.

A new test file needs no entry here. It belongs to the setup that owns its folder, or else to `PLAIN`.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.tools.suites import environments
from tests.tools.suites.tiers import CI, QUICK, RELEASE

QUICK_FOLDERS = ("tests/unit", "tests/house")
"""Their tests are in the quick tier unless they have a marker."""
_LEARNING = "tests/unit/learning"


@dataclass(frozen=True, slots=True)
class Setup:
    """An outside program or environment, the tests that need it, and how to run them."""

    name: str
    summary: str
    owns: tuple[str, ...] = ()
    """Folders that pytest collects only for this setup, or when they are named."""
    repeats: tuple[str, ...] = ()
    """Glob patterns of other folders and files, whose tests run again in this setup."""
    repeated_tiers: tuple[str, ...] = ()
    """The tiers of the tests that run again."""
    tier: str = RELEASE
    """The first tier that includes this setup."""
    options: tuple[str, ...] = ()
    """Arguments for pytest."""
    prepare: Callable[[], list[str]] = environments.project
    """Installs or checks what the tests need, and returns the command that starts pytest."""
    is_parallel: bool = True
    forks: bool = False
    """Whether the tests that it owns use the fork server."""


PLAIN = Setup("none", "all other tests; those of databases need PostgreSQL, or are skipped", tier=QUICK, forks=True)
_SETUPS = (
    Setup(
        "integrations",
        "Flower, Lightning and Transformers, and comparisons with statsmodels, lifelines, XGBoost and SHAP",
        owns=("tests/external/flower", "tests/external/frameworks", "tests/external/oracles"),
        tier=CI,
        prepare=environments.integrations,
    ),
    Setup(
        "sandbox",
        "hostile and failing programs in the sandbox; needs bubblewrap",
        owns=("tests/external/sandbox",),
        tier=CI,
        # A few files take most of the time.
        options=("--dist=load",),
        prepare=environments.sandbox,
    ),
    # MPS has the placement rules of CUDA and also lacks float64, so it finds more than CUDA does.
    Setup(
        "gpu",
        "the quick training tests on a simulated MPS device",
        repeats=(f"{_LEARNING}/training",),
        repeated_tiers=(QUICK,),
        tier=CI,
        options=("--device=mps",),
    ),
    Setup(
        "r",
        "R CMD check, and the R client against R on the pooled rows; needs the R packages in .ci/run",
        owns=("tests/external/r",),
        tier=CI,
        options=("--dist=load",),
        forks=True,
    ),
    Setup(
        "mps",
        "all tests that train or predict in process, on a simulated MPS device",
        repeats=(
            f"{_LEARNING}/program",
            f"{_LEARNING}/training",
            f"{_LEARNING}/evaluation",
            f"{_LEARNING}/export",
            f"{_LEARNING}/worker/test_seeds.py",
        ),
        repeated_tiers=(QUICK, CI),
        # Some generated programs have float64 models.
        options=("--device=mps", f"--ignore={_LEARNING}/training/test_differential.py"),
    ),
    Setup(
        "cuda",
        "cuDNN's rules and private sums, on a simulated CUDA device",
        repeats=(f"{_LEARNING}/training/test_private*.py", f"{_LEARNING}/training/test_differential*.py"),
        repeated_tiers=(QUICK, CI),
        options=("--device=cuda",),
    ),
    Setup(
        "minimums",
        "the unit tests with the oldest version of each dependency that pyproject.toml allows",
        repeats=("tests/unit",),
        repeated_tiers=(QUICK, CI),
        # Old releases use deprecated functions of their own dependencies, which are installed in their newest versions.
        options=("-W", "ignore::DeprecationWarning"),
        prepare=environments.minimums,
    ),
    Setup(
        "browser",
        "the dashboard in Chromium; needs chromium and npm; --shots=FOLDER saves screenshots",
        owns=("tests/external/browser",),
        prepare=environments.browser,
        is_parallel=False,
    ),
    Setup(
        "dask",
        "training on a real Dask scheduler with two workers",
        owns=("tests/external/dask",),
        is_parallel=False,
    ),
    Setup(
        "slurm",
        "jobs under a private Slurm on loopback, through dask-jobqueue; needs slurm-wlm and munge",
        owns=("tests/external/slurm",),
        prepare=environments.slurm,
        is_parallel=False,
    ),
    Setup(
        "clouds",
        "a Dask cluster on a mock of the AWS API; needs user namespaces and iproute2",
        owns=("tests/external/clouds",),
        prepare=environments.clouds,
        is_parallel=False,
    ),
    Setup(
        "networks",
        "NAT, a proxy, silent DNS and slow links; needs user namespaces, iproute2, nftables and tinyproxy-bin",
        owns=("tests/external/networks",),
        prepare=environments.networks,
        is_parallel=False,
    ),
    Setup(
        "containers",
        "the image, and the Compose and Kubernetes files; needs what scripts/image --help lists",
        owns=("tests/external/containers",),
        options=("--timeout=900",),
        prepare=environments.containers,
        is_parallel=False,
    ),
    Setup(
        "manifests",
        "the Kubernetes files against the schemas of Kubernetes",
        owns=("tests/external/manifests",),
        prepare=environments.manifests,
        is_parallel=False,
    ),
    Setup(
        "mariadb",
        "snapshots from a real server; needs mariadb-server-core and mariadb-client-core",
        owns=("tests/external/mariadb",),
        is_parallel=False,
    ),
    Setup(
        "mlflow",
        "experiment tracking with a real MLflow server",
        owns=("tests/external/tracking",),
        prepare=environments.mlflow,
        is_parallel=False,
    ),
    Setup(
        "programs",
        "the pretrained programs and the how-tos in docs/examples; downloads models from Hugging Face",
        owns=("tests/external/programs",),
        prepare=environments.programs,
        is_parallel=False,
    ),
    Setup(
        "laptop",
        "the small client in an empty environment, behind nginx, and its wheels for Windows and macOS; needs nginx",
        owns=("tests/external/laptop",),
        prepare=environments.laptop,
        is_parallel=False,
    ),
    Setup(
        "package",
        "installs the last commit from a wheel and a git URL, and runs lepton spawn",
        owns=("tests/external/package",),
        is_parallel=False,
    ),
    PLAIN,
)
SETUPS = {setup.name: setup for setup in _SETUPS}
OWNERS = {path: setup for setup in _SETUPS for path in setup.owns}


def owner_of(path: str) -> Setup:
    """The setup that owns a path, which is relative to the checkout."""
    for owned, setup in OWNERS.items():
        if _is_within(path, owned):
            return setup
    return PLAIN


def default_tier(path: str) -> str:
    """The tier of a file's tests that have no marker."""
    if any(_is_within(path, folder) for folder in QUICK_FOLDERS):
        return QUICK
    if owner_of(path).tier == RELEASE:
        return RELEASE
    return CI


def _is_within(path: str, parent: str) -> bool:
    return path == parent or path.startswith(f"{parent}/")
