"""The member's folder and its settings.

::

    DIR/node.toml        these settings
    DIR/keys/            key files, encrypted          DIR/ledger.sqlite   chain and state
    DIR/card.json        this organisation's card      DIR/votes.log       what this member signed for blocks that are
                                                                           not final; empty until it joins a network
    DIR/genesis.json     the network's genesis         DIR/models/         model files, by job
    DIR/peers/           newer cards of peers, from the operator
    DIR/data/            the organisation's own rows   DIR/approvals/      which data file a job may use
    DIR/vault/           encrypted data sets           DIR/programs/       programs that the operator allowed
    DIR/tasks/           inputs and results of tasks
    DIR/inputs/          this member's updates in current training rounds, encrypted
    DIR/commitments/     salts of the fingerprints that this organisation put on the ledger
    DIR/held-out.key     the secret from which follows which rows are held out of training
    DIR/last-nonce       the nonce of the last signed transaction
    DIR/halt-at          the height to halt at, if there is one
    DIR/snapshots/       the last two snapshots of the state, for members that are far behind
    DIR/applicants/      cards of organisations that ask to join
    DIR/compute.json     what Dask clusters cost, and the one that runs
    DIR/operator.sock    the operator's socket         DIR/daemon.lock     held by the running daemon
    DIR/web.json         address and secret of the running daemon's dashboard
"""

import json
import os
import stat
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError

from node.base.errors import ExplainedError, describe_errors
from node.base.types import OrgId, is_org_id
from node.edge.compute.settings import Compute
from node.edge.storage import is_address
from node.operator import whose

MODELS_KEPT_MIN = 4


class SettingsError(ExplainedError):
    """The member's folder or its settings cannot be used; the message says what to do."""


def _org(text: str) -> str:
    if not is_org_id(text):
        raise ValueError("use 1 to 63 characters of a-z, 0-9, '-' and '_'; begin with a letter or digit")
    return text


def _kept(rounds: int) -> int:
    if rounds and rounds < MODELS_KEPT_MIN:
        raise ValueError(f"keep {MODELS_KEPT_MIN} or more, for members that missed a training round; 0 keeps all")
    return rounds


def _address(text: str) -> str:
    if not is_address(text):
        raise ValueError('write host:port, as "127.0.0.1:9464"')
    return text


class _Strict(BaseModel):
    """Cannot be changed, and refuses names that it does not know."""

    model_config = ConfigDict(frozen=True, extra="forbid")


class Egress(_Strict):
    """`[egress]`: limits for the model updates that this organisation sends, whatever a job asks for."""

    norm_max: Annotated[float, Field(gt=0, allow_inf_nan=False)] | None = None
    """Longer updates (Euclidean norm) are shortened to this before they are committed."""
    values_max: Annotated[int, Field(gt=0)] | None = None
    """Updates with more values are not sent."""


class Snapshots(_Strict):
    """`[snapshots]`: when this member makes and uses snapshots of the state."""

    every: Annotated[int, Field(ge=0)] = 2_000
    """Make a snapshot each time this many blocks have passed; 0 makes none."""
    behind: Annotated[int, Field(ge=1)] = 5_000
    """A member that is more blocks behind than this fetches a peer's snapshot, or blocks if no peer has one."""
    keep_blocks: Annotated[int, Field(ge=0)] = 0
    """How many blocks before each snapshot to keep whole; of older ones header and certificate stay. 0 keeps all."""


class VaultLimits(_Strict):
    """`[vault]`: what this member stores for others."""

    replica_bytes: Annotated[int, Field(ge=0)] = 10 << 30
    """The space for encrypted copies of others' data sets, by default 10 GiB. Copies beyond that are declined.

    Half of it is reserved for the other members in equal shares; the rest goes to whoever asks first."""


class Models(_Strict):
    """`[models]`: what stays of the models that this member's jobs made."""

    keep: Annotated[int, AfterValidator(_kept)] = 20
    """Models of this many training rounds stay for each job, beside its best one; 0 keeps all."""


class Learning(_Strict):
    """`[learning]`: the processes that train this member's models."""

    memory_mb: Annotated[int, Field(ge=500)] | None = None
    """The memory limit of each job's processes together; their libraries take about 300."""
    device: Literal["auto", "cpu", "cuda", "mps"] = "auto"
    """What large models are trained on: `auto` takes a GPU that PyTorch can use, else the processor."""
    threads: Annotated[int, Field(ge=1)] | None = None
    """How many cores large models are trained on; the daemon goes first. None: all, or as `OMP_NUM_THREADS` says."""
    files: str | None = None
    """The folder with files that programs need besides data, as pretrained weights. Relative to the member's folder."""
    unconfined: bool = False
    """Whether other people's programs may run without walls around them, where the machine has none."""


class MetricsAddress(_Strict):
    """`[metrics]`: numbers for Prometheus."""

    listen: Annotated[str, AfterValidator(_address)] | None = None
    """`host:port` on which `/metrics` is served, to whoever can reach it. None: not at all."""


class Tasks(_Strict):
    """`[tasks]`: what may leave of others' tasks on this organisation's data."""

    result_bytes: Annotated[int, Field(ge=1)] = 1 << 20
    """Larger results, with their files, don't leave."""
    review: bool = False
    """Whether every result waits until the operator has looked at it: `lepton task review`."""


class Web(_Strict):
    """`[web]`: the dashboard that the daemon serves."""

    enabled: bool = True
    listen: Annotated[str, AfterValidator(_address)] | None = None
    """`host:port`. None: a free port of 127.0.0.1, another one at each start."""
    upload_bytes: Annotated[int, Field(ge=1)] = 1 << 30
    """The size limit for a file that is uploaded in the dashboard."""


class Settings(_Strict):
    """The contents of `node.toml`. A new table is a class above and a field here."""

    org: Annotated[str, AfterValidator(_org)]
    listen: str
    """`host:port` to listen on. Others connect to the addresses on the card."""
    join_listen: str | None = None
    """`host:port` on which organisations that are not members can send their cards. None: no such port."""
    announce: bool = False
    """Whether others on the local network can see this organisation: `lepton network discover`."""
    passphrase_file: str | None = None
    """Relative to the folder. None: the passphrase comes from a systemd credential, or is asked for."""
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    egress: Egress = Egress()
    snapshots: Snapshots = Snapshots()
    vault: VaultLimits = VaultLimits()
    models: Models = Models()
    learning: Learning = Learning()
    metrics: MetricsAddress = MetricsAddress()
    compute: Compute = Compute()
    tasks: Tasks = Tasks()
    web: Web = Web()

    @property
    def org_id(self) -> OrgId:
        """The organisation's name."""
        return OrgId(self.org)


class _Place:
    """A file or folder in the member's folder."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, folder: "Folder", owner: type) -> Path:
        return folder.root / self._name


@dataclass(frozen=True, slots=True)
class Folder:
    """The paths in a member's folder. This module's description says what is where."""

    root: Path

    settings = _Place("node.toml")
    card = _Place("card.json")
    genesis = _Place("genesis.json")
    ledger = _Place("ledger.sqlite")
    votes = _Place("votes.log")
    nonce = _Place("last-nonce")
    halt = _Place("halt-at")
    models = _Place("models")
    inputs = _Place("inputs")
    split_key = _Place("held-out.key")
    approvals = _Place("approvals")
    commitments = _Place("commitments")
    vault = _Place("vault")
    tasks = _Place("tasks")
    programs = _Place("programs")
    snapshots = _Place("snapshots")
    applicants = _Place("applicants")
    peers = _Place("peers")
    lock = _Place("daemon.lock")
    web = _Place("web.json")


def read_settings(root: Path) -> Settings:
    """The settings of the member in `root`. Raises `SettingsError`."""
    path = Folder(root).settings
    try:
        _check_owner(root)
        return Settings.model_validate(tomllib.loads(path.read_text("utf-8").removeprefix("\N{BYTE ORDER MARK}")))
    except FileNotFoundError as error:
        if Folder(root).card.exists():
            raise SettingsError(
                f"{root} has a card, but no {path.name}: restore it, or write a new one with the lines "
                'org = "NAME" and listen = "0.0.0.0:7400", and passphrase_file = "FILE" if there is one'
            ) from error
        raise SettingsError(
            f"{root} has no {path.name}, so it is not a member's folder. To create one: "
            f"lepton --dir {root} init --org NAME"
        ) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise SettingsError(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        raise SettingsError(f"{path} cannot be used: {describe_errors(error)}") from error


def _check_owner(root: Path) -> None:
    """Raise `SettingsError` if others can change the settings: these name files to read, such as the passphrase's."""
    status = root.stat()
    if status.st_uid not in (0, os.geteuid()):
        raise SettingsError(whose(root))
    if status.st_mode & stat.S_IWOTH:
        raise SettingsError(
            f"every user of this machine may write to {root}, so anybody may have changed {Folder(root).settings.name} "
            "there: use a folder that only you can write to (chmod 700)"
        )


def write_settings(root: Path, settings: Settings) -> None:
    """Write `node.toml`, without its tables."""
    plain = {name: value for name, value in settings if value is not None and not isinstance(value, BaseModel)}
    # A JSON string is also a valid TOML string, with quotes and backslashes escaped.
    lines = [f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in plain.items()]
    Folder(root).settings.write_text(
        "# The daemon reads this file when it starts. docs/settings.md in Lepton's sources lists all settings.\n"
        + "\n".join(lines)
        + "\n",
        "utf-8",
    )
