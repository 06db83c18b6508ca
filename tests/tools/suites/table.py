"""The test suites.

A test file that no suite owns is an ordinary one. Each of its tests is in exactly one of `default`, `extended` and
`long`, so a new file needs no entry here.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.tools.suites import environments

UNIT_FOLDERS = ("tests/unit", "tests/unit/conformance", "tests/house")
"""Their tests get the marker `smoke` unless they are marked `slow`."""
_INTEGRATIONS = ("tests/external/flower", "tests/external/frameworks", "tests/external/oracles")
_LEARNING = "tests/unit/learning"


@dataclass(frozen=True, slots=True)
class Suite:
    """A selection of tests, and how to run it."""

    name: str
    summary: str
    owns: tuple[str, ...] = ()
    """Folders and files that pytest collects only for this suite, or when they are named."""
    shares: tuple[str, ...] = ()
    """Glob patterns of folders and files that other suites also collect."""
    options: tuple[str, ...] = ()
    """Arguments for pytest."""
    prepare: Callable[[], list[str]] = environments.project
    """Installs or checks what the tests need, and returns the command that starts pytest."""
    is_parallel: bool = True
    forks: bool = False
    """Whether the tests that it owns use the fork server, as ordinary tests do."""


ORDINARY = Suite("ordinary", "what a selection by path, name or marker chooses from")
_SUITES = (
    Suite(
        "default",
        "the quick tests, one member test per feature, spawn, the released folders and the rolling upgrade",
        shares=("tests",),
        options=("-m", "smoke"),
    ),
    Suite(
        "extended",
        "the slow unit tests, and all other tests of members, daemons and simulations",
        shares=("tests",),
        options=("-m", "not smoke"),
    ),
    Suite(
        "sandbox",
        "hostile and failing programs in the sandbox; needs bubblewrap",
        owns=("tests/external/sandbox",),
        # A few files take most of the time.
        options=("--dist=load",),
        prepare=environments.sandbox,
    ),
    # MPS has the placement rules of CUDA and also lacks float64, so it finds more than CUDA does.
    Suite(
        "gpu",
        "the quick training tests on a simulated MPS device",
        shares=(f"{_LEARNING}/training",),
        options=("--device=mps", "-m", "not slow"),
    ),
    Suite(
        "integrations",
        "Flower, Lightning and Transformers, and comparisons with statsmodels, lifelines, XGBoost and SHAP",
        owns=_INTEGRATIONS,
        prepare=environments.integrations,
    ),
    Suite(
        "r",
        "R CMD check, and the R client against R on the pooled rows; needs the R packages in .ci/run",
        owns=("tests/external/r",),
        options=("--dist=load",),
        forks=True,
    ),
    Suite(
        "long",
        "the soak, more seeds and variants, the slowest end-to-end tests, and the type check for macOS",
        shares=("tests",),
        options=("--long",),
    ),
    Suite(
        "integrations-long",
        "more variants, jobs on daemons and Flower's deployment runtime",
        shares=_INTEGRATIONS,
        options=("--long",),
        prepare=environments.integrations,
    ),
    Suite(
        "r-long",
        "all models on four daemons, and imputation against mice in 500 studies; needs the R packages in .ci/run",
        shares=("tests/external/r",),
        options=("--long",),
    ),
    Suite(
        "mps",
        "all tests that train or predict in process, on a simulated MPS device",
        shares=(
            f"{_LEARNING}/program",
            f"{_LEARNING}/training",
            f"{_LEARNING}/evaluation",
            f"{_LEARNING}/export",
            f"{_LEARNING}/worker/test_seeds.py",
        ),
        # Some generated programs have float64 models.
        options=("--device=mps", f"--ignore={_LEARNING}/training/test_differential.py"),
    ),
    Suite(
        "cuda",
        "cuDNN's rules and private sums, on a simulated CUDA device",
        shares=(f"{_LEARNING}/training/test_private*.py", f"{_LEARNING}/training/test_differential*.py"),
        options=("--device=cuda",),
    ),
    Suite(
        "minimums",
        "the unit tests with the oldest version of each dependency that pyproject.toml allows",
        shares=("tests/unit",),
        # Old releases use deprecated functions of their own dependencies, which are installed in their newest versions.
        options=("-W", "ignore::DeprecationWarning"),
        prepare=environments.minimums,
    ),
    Suite(
        "browser",
        "the dashboard in Chromium; needs chromium and npm; --shots=FOLDER saves screenshots",
        owns=("tests/external/browser",),
        prepare=environments.browser,
        is_parallel=False,
    ),
    Suite(
        "dask",
        "training on a real Dask scheduler with two workers",
        owns=("tests/cluster/compute/test_dask_training.py",),
        is_parallel=False,
    ),
    Suite(
        "slurm",
        "jobs under a private Slurm on loopback, through dask-jobqueue; needs slurm-wlm and munge",
        owns=("tests/external/slurm",),
        prepare=environments.slurm,
        is_parallel=False,
    ),
    Suite(
        "clouds",
        "a Dask cluster on a mock of the AWS API; needs user namespaces and iproute2",
        owns=("tests/external/clouds",),
        prepare=environments.clouds,
        is_parallel=False,
    ),
    Suite(
        "networks",
        "a proxy, a silent name server and slow links; needs user namespaces, iproute2 and tinyproxy-bin",
        owns=("tests/external/networks",),
        prepare=environments.networks,
        is_parallel=False,
    ),
    Suite(
        "containers",
        "the image, and the Compose and Kubernetes files; needs what scripts/image --help lists",
        owns=("tests/external/containers",),
        options=("--timeout=900",),
        prepare=environments.containers,
        is_parallel=False,
    ),
    Suite(
        "manifests",
        "the Kubernetes files against the schemas of Kubernetes",
        owns=("tests/external/manifests",),
        prepare=environments.manifests,
        is_parallel=False,
    ),
    Suite(
        "mariadb",
        "snapshots from a real server; needs mariadb-server-core and mariadb-client-core",
        owns=("tests/external/mariadb",),
        is_parallel=False,
    ),
    Suite(
        "mlflow",
        "experiment tracking with a real MLflow server",
        owns=("tests/external/tracking",),
        prepare=environments.mlflow,
        is_parallel=False,
    ),
    Suite(
        "programs",
        "the pretrained programs and the how-tos in docs/examples; downloads models from Hugging Face",
        owns=("tests/external/programs",),
        prepare=environments.programs,
        is_parallel=False,
    ),
    Suite(
        "laptop",
        "the small client in an empty environment, behind nginx, and its wheels for Windows and macOS; needs nginx",
        owns=("tests/external/laptop",),
        prepare=environments.laptop,
        is_parallel=False,
    ),
    Suite(
        "package",
        "installs the last commit from a wheel and a git URL, and runs lepton spawn",
        owns=("tests/external/package",),
        is_parallel=False,
    ),
)
SUITES = {suite.name: suite for suite in _SUITES}
OWNERS = {path: suite for suite in _SUITES for path in suite.owns}


def owner_of(path: str) -> Suite | None:
    """The suite that owns a path, which is relative to the checkout. None for ordinary tests."""
    for owned, suite in OWNERS.items():
        if _is_within(path, owned):
            return suite
    return None


def is_unit_test(path: str) -> bool:
    """Whether `--quick` collects this file."""
    return any(_is_within(path, folder) for folder in UNIT_FOLDERS)


def _is_within(path: str, parent: str) -> bool:
    return path == parent or path.startswith(f"{parent}/")
