"""The member's folder and its settings. docs/internals/member-folder.md describes each file."""

import ipaddress
import os
import re
import stat
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Literal, Self
from urllib.parse import unquote

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError, model_validator

from node.app.folder.approval_settings import ApprovalSettings
from node.app.folder.notification_settings import Notifications
from node.app.folder.oidc_settings import Oidc
from node.base.addresses import is_address
from node.base.cgroups import WORKER_MB_MIN, worker_memory_mb
from node.base.config_files import parse_toml, read_config_text
from node.base.errors import ExplainedError, describe_errors
from node.base.extras import require_complete
from node.base.file_limits import OversizedError
from node.base.format_tags import explain_newer_tag
from node.base.limits import GROUP_IDS, PARTICIPANTS_MAX, QUOTA_MB, UNIT_CHARACTERS_MAX, is_unit
from node.base.messages import Message
from node.base.ml.accounting import DEFAULT_DELTA
from node.base.names import OrgId, is_org_id
from node.base.output_links import OUTPUTS_FOLDER
from node.base.ownership import whose
from node.base.read_hints import check_encoding
from node.base.toml_text import setting
from node.edge.compute.settings import Compute

MODELS_KEPT_MIN = 4
FOLDER_TAG = b"lepton folder 7\n"
"""The content of `DIR/format`. Raise its number when the previous release would misread the folder."""


class SettingsError(ExplainedError):
    """The member's folder or its settings cannot be used; the message says what to do."""


def _check_org(text: str) -> str:
    if not is_org_id(text):
        raise ValueError("use 1 to 63 characters of a-z, 0-9, '-' and '_'; begin with a letter or digit")
    return text


def _check_models_kept(rounds: int) -> int:
    if rounds and rounds < MODELS_KEPT_MIN:
        raise ValueError(f"must be 0 (keep all) or at least {MODELS_KEPT_MIN}, so that members can catch up")
    return rounds


def _check_address(text: str) -> str:
    if not is_address(text):
        raise ValueError('expected host:port, such as "127.0.0.1:9464"')
    return text


def _check_public_url(url: str) -> str:
    """Normalize the origin to the form in which browsers send it as their `Origin` header. The path keeps its case."""
    pattern = r"(https?)://([a-z0-9._-]+|\[[0-9a-f:.]+\])(?::([1-9][0-9]{0,4}))?((?:/[\w~-][\w.~-]*)*)/?"
    parts = re.fullmatch(pattern, url, re.ASCII | re.IGNORECASE)
    if parts is None or int(parts[3] or 0) > 65_535:
        raise ValueError('expected a URL without credentials or a query, such as "https://north.example/lepton"')
    scheme, host, port, path = parts[1].lower(), parts[2].lower(), parts[3], parts[4]
    return f"{scheme}://{host}{'' if port in (None, {'http': '80', 'https': '443'}[scheme]) else f':{port}'}{path}"


def _check_proxy(url: str) -> str:
    # Never quote the value, which may contain a password.
    if "@" in url:
        raise ValueError("the URL must not contain credentials; put USER:PASSWORD in a proxy_credentials_file")
    url = url.removesuffix("/")
    if not url.startswith("http://") or not is_address(url.removeprefix("http://")):
        raise ValueError('expected http://host:port, such as "http://proxy.example:3128"')
    return url


def _check_mlflow(url: str) -> str:
    # Never quote the value, which may contain a password.
    if "@" in url:
        raise ValueError("the URL must not contain credentials; set MLFLOW_TRACKING_USERNAME and _PASSWORD instead")
    parts = re.fullmatch(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:.]+\])(?::([1-9]\d{0,4}))?(?:/[\w.~%-]*)*", url, re.ASCII)
    if parts is None or int(parts[1] or 0) > 65_535:
        raise ValueError('expected the URL of a tracking server, such as "https://mlflow.north.example"')
    return url.rstrip("/")


def _check_source_url(url: str) -> str:
    # Never quote the value, which may contain a password.
    if not re.match(r"[a-z][a-z0-9_+]*://", url):
        raise ValueError('expected a SQLAlchemy URL, such as "postgresql://lepton@db.north.example/warehouse"')
    if re.match(r"[^:]*://[^/:]*:.*@", url, re.DOTALL) or re.search(r"(?i)(passw(or)?d|pwd)[ +]*=", unquote(url)):
        raise ValueError("the URL must not contain a password; put it in a password_file")
    return url


def _check_no_proxy(entry: str) -> str:
    if not re.fullmatch(r"(\*?\.)?([\w-]+\.)*[\w-]*[A-Za-z][\w-]*\.?", entry, re.ASCII):
        try:
            ipaddress.ip_network(entry, strict=False)
        except ValueError:
            raise ValueError('expected one domain, IP address or CIDR range, such as "10.0.0.0/8"') from None
    return entry


class _Strict(BaseModel):
    """An immutable model that rejects unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)


class Egress(_Strict):
    """Limits on what this member sends, regardless of the job. See docs/privacy.md#limit-what-your-member-sends."""

    norm_max: Annotated[float, Field(gt=0, allow_inf_nan=False)] | None = None
    """Model updates are clipped to this L2 norm before they are committed."""
    values_max: Annotated[int, Field(gt=0)] | None = None
    """The most values that a job's updates may have. Checked at approval, and again before an update is sent."""
    require_secure: Annotated[bool, Field(strict=True)] = False
    """Whether jobs must use secure aggregation. In a query, it applies to every printed group."""
    epsilon_max: Annotated[float, Field(ge=0.01, le=1000, strict=True)] | None = None
    """Each job and study must use differential privacy, with at most this ε at `delta`."""
    delta: Annotated[float, Field(ge=1e-30, le=0.01, strict=True)] = DEFAULT_DELTA
    """The δ to which a job's guarantee is converted for the comparison with `epsilon_max`, so that a large δ gains it
    nothing."""
    unit: Annotated[str, Field(strict=True)] | None = None
    """Each job and study must use person-level differential privacy, with this id column as its `unit`."""
    contributors_min: Annotated[int, Field(ge=1, le=PARTICIPANTS_MAX, strict=True)] = 1
    """Each job's `minimum`, and the number of sites in every printed group of a query, must be at least this."""
    allow_open_columns: Annotated[bool, Field(strict=True)] = True
    """Whether jobs may share the names of your categories. See docs/tabular.md#open-columns."""
    k_min: Annotated[int, Field(ge=1, strict=True)] = 1
    """Each study's k, the smallest number of rows in a cell or cohort, must be at least this, if it has one."""
    allow_trees: Annotated[bool, Field(strict=True)] | None = None
    """Whether jobs may train boosted trees, whose histograms reveal more than averaged updates. By default they may,
    unless `k_min` is above 1."""
    allow_exact: Annotated[bool, Field(strict=True)] | None = None
    """Whether studies may be exact, which lets their analysts compute individual values. By default they may, unless
    `k_min` is above 1. See docs/disclosure.md#set-up-an-exact-study."""
    allow_crash_reports: Annotated[bool, Field(strict=True)] = True
    """Whether a job's proposer may learn the exception class and the line at which its program crashes here. See
    docs/debugging.md#read-a-crash-report."""
    allow_linkage: Annotated[bool, Field(strict=True)] | None = None
    """Whether linkages may run. By default they may, unless `k_min` is above 1, or `epsilon_max` or `unit` is set."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.delta != DEFAULT_DELTA and self.epsilon_max is None:
            raise ValueError("delta has no effect without epsilon_max; set both")
        if self.unit is not None and (not is_unit(self.unit) or self.unit == GROUP_IDS):
            raise ValueError(
                f"unit must name the column that identifies a person, in 1 to {UNIT_CHARACTERS_MAX} printable "
                f"characters; {GROUP_IDS} is the proposer's code, so it cannot be required"
            )
        return self


class Snapshots(_Strict):
    """When this member makes and uses snapshots of the state."""

    every: Annotated[int, Field(ge=0)] = 2_000
    """The number of blocks between snapshots; 0 disables them."""
    behind: Annotated[int, Field(ge=1)] = 5_000
    """A member that is more blocks behind than this fetches a peer's snapshot, or blocks if no peer has one."""
    keep_blocks: Annotated[int, Field(ge=0)] = 0
    """Blocks to keep in full before each snapshot; older ones are pruned to header and certificate. 0 keeps all."""


class VaultLimits(_Strict):
    """What this member stores for others."""

    replica_bytes: Annotated[int, Field(ge=0)] = 10 << 30
    """The space for encrypted replicas of other members' data sets, by default 10 GiB. Half is reserved in equal shares
    for the other members; the rest is first come, first served."""


class Backups(_Strict):
    """What the self-check expects. See docs/operations.md#schedule-backups."""

    warn_days: Annotated[int, Field(ge=0)] = 7
    """Warn after this many days without a sound `lepton backup`; 0 disables the warning."""


class Models(_Strict):
    """Checkpoint retention."""

    keep: Annotated[int, AfterValidator(_check_models_kept)] = 20
    """The number of recent rounds whose models are kept for each job, in addition to the best model. At least 4, or 0
    to keep all. Of models above 1 GiB, a job keeps only as many as fit in this number of GiB, but at least 4."""


class Learning(_Strict):
    """The processes that train this member's models."""

    memory_mb: Annotated[int, Field(ge=WORKER_MB_MIN)] | None = None
    """The combined memory limit of each job's processes; their libraries take about 300 MB. Default: up to three
    quarters of the cgroup's limit, if it has one. See docs/debugging.md#raise-the-memory-and-disk-limits."""
    outputs_mb: Annotated[int, Field(ge=1)] = QUOTA_MB
    """The quota of each job's output folder, by default 10 GiB.
    See docs/debugging.md#raise-the-memory-and-disk-limits."""
    device: Literal["auto", "cpu", "cuda", "mps"] = "auto"
    """The device to train on. `auto` selects a GPU for models with over 100,000 parameters if a test kernel runs on
    it, and otherwise the CPU. Any other value applies to every model, and is an error if the device is missing."""
    threads: Annotated[int, Field(ge=1)] | None = None
    """CPU threads for large models. Default: `OMP_NUM_THREADS`, or all cores."""
    priority: Literal["normal", "low", "idle"] = "normal"
    """The CPU priority of training, and also of tasks. See docs/deploy.md#keep-training-from-slowing-the-daemon."""
    files: str | None = None
    """The folder with programs' extra files, such as pretrained weights."""
    unconfined: bool = False
    """Whether programs may run without the sandbox where bubblewrap doesn't work. They can then read the member's keys.
    Where it works, it is always used."""
    workers: Annotated[int, Field(ge=1, le=64)] = 1
    """The number of ranks that train with DistributedDataParallel, and of the GPUs that a script sees.
    See docs/distributed-training.md#use-several-gpus."""
    engine: Literal["local", "dask"] = "local"
    """Where jobs train: on this machine, or on the cluster in `[compute]`."""
    environments: dict[Annotated[str, AfterValidator(_check_org)], Annotated[str, Field(min_length=1)]] = {}
    """The folders of virtual environments, by the name that `lepton job approve --environment` takes. Changes need no
    restart. See docs/environments.md."""

    @property
    def local_memory_mb(self) -> int | None:
        """The memory limit of a worker on this machine."""
        return self.memory_mb or worker_memory_mb()


class MetricsAddress(_Strict):
    """The Prometheus endpoint. See docs/monitoring.md."""

    listen: Annotated[str, AfterValidator(_check_address)] | None = None
    """`host:port` on which `/metrics` is served, without authentication. Off by default."""


class Tracking(_Strict):
    """Experiment tracking. See docs/training.md#track-metrics-in-tensorboard-or-mlflow."""

    mlflow: Annotated[str, AfterValidator(_check_mlflow)] | None = None
    """The URL of the MLflow server that receives each job's settings, metrics and result. Off by default."""
    experiment: Annotated[str, Field(min_length=1, max_length=256)] = "lepton"
    """The MLflow experiment, which is created if necessary."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.mlflow is None and self.experiment != "lepton":
            raise ValueError("experiment has no effect without mlflow; set both")
        return self


class Tasks(_Strict):
    """Limits on the results of other members' tasks on this organisation's data."""

    result_bytes: Annotated[int, Field(ge=1)] = 1 << 20
    """Larger results, including their files, are not released."""
    review: bool = False
    """Whether every result is held for `lepton task review`. Those on data with a privacy budget always are."""


class Web(_Strict):
    """The dashboard that the daemon serves. See docs/dashboard.md."""

    enabled: bool = True
    """Whether the daemon serves the dashboard."""
    listen: Annotated[str, AfterValidator(_check_address)] | None = None
    """`host:port`. Default: a free port on 127.0.0.1, chosen at each start."""
    upload_bytes: Annotated[int, Field(ge=1)] = 1 << 30
    """The size limit for a file that is uploaded in the dashboard, by default 1 GiB."""
    url: Annotated[str, AfterValidator(_check_public_url)] | None = None
    """The address at which browsers reach the dashboard through a reverse proxy, with any sub-path. Needs `listen`."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.url is not None and self.listen is None:
            raise ValueError('url needs a fixed port; also set listen, such as "127.0.0.1:7480"')
        return self


class Network(_Strict):
    """How this member connects to the others. See docs/deploy.md#use-a-proxy."""

    proxy: Annotated[str, AfterValidator(_check_proxy)] | None = None
    """`http://host:port` of an HTTP proxy that supports CONNECT. Proxy environment variables are ignored."""
    no_proxy: tuple[Annotated[str, AfterValidator(_check_no_proxy)], ...] = ()
    """Domains (with their subdomains), IP addresses and CIDR ranges to reach directly, such as `["north.example",
    "10.0.0.0/8"]`. Ranges only match peers that publish an IP address. Loopback is always direct."""
    proxy_credentials_file: str | None = None
    """A file with `USER:PASSWORD` for the proxy. Other users must not be able to read it."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.proxy is None and (self.no_proxy or self.proxy_credentials_file is not None):
            raise ValueError("no_proxy and proxy_credentials_file have no effect without proxy; set it too")
        return self


class DatabaseSource(_Strict):
    """A database that `lepton data add --source NAME` can query. See docs/databases.md."""

    url: Annotated[str, AfterValidator(_check_source_url), Field(repr=False)]
    """A SQLAlchemy URL without a password, such as `postgresql://lepton@db.north.example/warehouse`."""
    password_file: str | None = None
    """A file with the password. Other users must not be able to read it."""


class Settings(_Strict):
    """A member's settings, which `lepton init` creates in its folder. Unknown fields are errors.

    The daemon reads the file at startup. Changes need a restart, except that a newly added `join_listen` takes effect
    within seconds. Paths are relative to the member's folder.
    """

    org: Annotated[str, AfterValidator(_check_org)]
    """The organisation's name: 1 to 63 characters from `a-z`, `0-9`, `-` and `_`, starting with a letter or digit."""
    listen: str
    """`host:port` that the daemon binds. Peers connect to the addresses on the member's card."""
    join_listen: str | None = None
    """`host:port` where invited organisations fetch the network's details and apply to join. `lepton init
    --join-listen` sets it. If it is missing, `lepton network invite` takes the port after that of `listen`, or any
    free port on loopback."""
    announce: bool = False
    """Whether `lepton network discover` shows this organisation on the local network, on the interfaces where it
    listens."""
    passphrase_file: str | None = None
    """The file with the passphrase of the keys. If unset, the daemon uses the systemd credential `lepton-passphrase`,
    or prompts."""
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that the daemon logs."""
    fallback_encoding: Annotated[str, AfterValidator(check_encoding)] | None = None
    """The encoding of this member's tables that are not valid UTF-8, such as `cp1250`. Changes need no restart, and
    don't affect earlier approvals. See docs/formats.md#name-the-encoding."""
    network: Network = Network()
    egress: Egress = Egress()
    snapshots: Snapshots = Snapshots()
    vault: VaultLimits = VaultLimits()
    backups: Backups = Backups()
    models: Models = Models()
    learning: Learning = Learning()
    metrics: MetricsAddress = MetricsAddress()
    tracking: Tracking = Tracking()
    compute: Compute = Compute()
    tasks: Tasks = Tasks()
    approvals: ApprovalSettings = ApprovalSettings()
    web: Web = Web()
    oidc: Oidc | None = None
    """Single sign-on. Without this table, people sign in with links."""
    notifications: Notifications = Notifications()
    sources: dict[Annotated[str, AfterValidator(_check_org)], DatabaseSource] = {}
    """Databases, by name. Commands read them each time, so changes need no restart."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.learning.engine == "dask" and not (self.compute.scheduler or self.compute.cluster):
            raise ValueError('engine = "dask" in [learning] needs `scheduler` or `cluster` in [compute]')
        if self.oidc is not None and self.web.listen is None:
            raise ValueError("[oidc] needs a fixed address to register at the provider; set listen under [web]")
        return self

    @property
    def org_id(self) -> OrgId:
        """The organisation's name."""
        return OrgId(self.org)


class _FolderPath:
    """A file or folder in the member's folder."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, folder: Folder, owner: type) -> Path:
        return _joined(folder.root, self._name)


@lru_cache(maxsize=1_024)
def _joined(root: Path, name: str) -> Path:
    """Cached, because the gate looks at several files before every chunk."""
    return root / name


@dataclass(frozen=True, slots=True)
class Folder:
    """The paths in a member's folder."""

    root: Path

    settings = _FolderPath("node.toml")
    format = _FolderPath("format")
    card = _FolderPath("card.json")
    genesis = _FolderPath("genesis.json")
    ledger = _FolderPath("ledger.sqlite")
    votes = _FolderPath("votes.log")
    nonce = _FolderPath("last-nonce")
    halt = _FolderPath("halt-at")
    confirmed_date = _FolderPath("confirmed-date")
    twin = _FolderPath("twin-seen")
    tls_days = _FolderPath("tls-days")
    models = _FolderPath("models")
    outputs = _FolderPath(OUTPUTS_FOLDER)
    tracking = _FolderPath("tracking")
    inputs = _FolderPath("inputs")
    split_key = _FolderPath("held-out.key")
    approvals = _FolderPath("approvals")
    decisions = _FolderPath("decisions")
    commitments = _FolderPath("commitments")
    linkages = _FolderPath("linkages")
    vault = _FolderPath("vault")
    tasks = _FolderPath("tasks")
    programs = _FolderPath("programs")
    snapshots = _FolderPath("snapshots")
    applicants = _FolderPath("applicants")
    peers = _FolderPath("peers")
    reserve = _FolderPath("reserve")
    last_backup = _FolderPath("last-backup")
    drill = _FolderPath("drill.toml")
    lock = _FolderPath("daemon.lock")
    requests_lock = _FolderPath("requests.lock")
    web = _FolderPath("web.json")
    web_users = _FolderPath("web-users")
    withdrawals = _FolderPath("withdrawals")
    notifications = _FolderPath("notifications")
    audit = _FolderPath("audit")
    retired = _FolderPath("retired")
    permits = _FolderPath("permits.sqlite")
    baseline = _FolderPath("baseline")


def read_settings(root: Path) -> Settings:
    """The settings of the member in `root`. Raises `SettingsError`."""
    require_complete("a member's folder", "To work with a server, pass its address: see `lepton login --help`.")
    path = Folder(root).settings
    try:
        _check_owner(root)
        _check_format(Folder(root))
        return Settings.model_validate(parse_toml(read_config_text(path)))
    except FileNotFoundError as error:
        refuse_drill(root)
        if Folder(root).card.exists():
            raise SettingsError(
                f"{root} has a card, but no {path.name}: restore it, or write a new one with the lines "
                'org = "NAME" and listen = "0.0.0.0:7400", and passphrase_file = "FILE" if there is one'
            ) from error
        template = "{root} has no {name}, so it is not a member's folder. To create one: {lepton init} --org NAME"
        raise SettingsError(Message.of(template, root=root, name=path.name)) from error
    except OversizedError as error:
        raise SettingsError(f"{path} {error}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise SettingsError(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        message = f"{path} is invalid: {describe_errors(error)}"
        if any(fault["type"] == "extra_forbidden" for fault in error.errors()):
            message += "; check the spelling, or upgrade Lepton if the setting is from a newer release"
        raise SettingsError(message) from error


def refuse_drill(root: Path) -> None:
    """Raise `SettingsError` if `root` is the copy of a restore drill."""
    if os.path.exists(Folder(root).drill) and not Folder(root).settings.exists():
        raise SettingsError(
            f"{root} is the copy of a restore drill, and must never act as the member. To bring the member back, "
            "restore into another folder without --drill"
        )


def _check_format(folder: Folder) -> None:
    with suppress(FileNotFoundError):
        if message := explain_newer_tag(folder.root, folder.format.read_bytes(), FOLDER_TAG):
            raise SettingsError(message)


def _check_owner(root: Path) -> None:
    """Raise `SettingsError` if others can change the settings: they name files to read, such as the passphrase file."""
    status = root.stat()
    if status.st_uid not in (0, os.geteuid()):
        raise SettingsError(whose(root))
    if status.st_mode & stat.S_IWOTH:
        raise SettingsError(
            f"{root} is world-writable, so any user could have changed {Folder(root).settings.name}: "
            "use a folder that only you can write to (chmod 700)"
        )


def write_settings(root: Path, settings: Settings) -> None:
    """Write `node.toml`, without its tables."""
    plain = {name: value for name, value in settings if not isinstance(value, BaseModel | dict | None)}
    lines = [setting(name, value) for name, value in plain.items()]
    Folder(root).settings.write_text(
        "# The daemon reads this file at startup. See Lepton's docs/reference/node-toml.md for all settings.\n"
        + "\n".join(lines)
        + "\n",
        "utf-8",
    )
