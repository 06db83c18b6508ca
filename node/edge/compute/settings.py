"""The `[compute]` section of node.toml, which says where task items run."""

from pathlib import Path
from typing import Annotated, Any, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from node.base.work import Resources

CLOUDS = "dask_cloudprovider."


class Compute(BaseModel):
    """Where task items run: on this machine, unless `scheduler` or `cluster` names a Dask cluster.

    In a container, cgroup limits (v1 or v2) are the machine's size. See docs/distributed-training.md.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=1)] | None = None
    """The cores that tasks may use. Default: all. `cluster` requires it, as the cluster's total."""
    memory_mb: Annotated[int, Field(ge=100)] | None = None
    """The memory that tasks may use. Default: all, or up to three quarters of the cgroup's limit. `cluster` requires
    it, as the cluster's total."""
    gpu: Annotated[int, Field(ge=0)] | None = None
    """How many GPUs tasks may use. Default: all in `CUDA_VISIBLE_DEVICES`, or all of the machine."""
    scheduler: str | None = None
    """The address of a running Dask scheduler, such as `tls://host:8786`."""
    ca_file: str | None = None
    """The CA certificate for TLS. Like `cert_file` and `key_file`, it is relative to the member's folder."""
    cert_file: str | None = None
    """The client's TLS certificate for the scheduler."""
    key_file: str | None = None
    """The key of that certificate."""
    cluster: str | None = None
    """Instead of `scheduler`: the class of a Dask cluster to start on demand, such as `distributed.LocalCluster`."""
    arguments: dict[str, Any] = {}
    """Keyword arguments for the cluster class."""
    price: Annotated[float, Field(ge=0)] = 0.0
    """The hourly price of each machine in the cluster. Cloud clusters require it."""
    budget: Annotated[float, Field(gt=0)] | None = None
    """The monthly spending limit, at which the cluster is shut down. Cloud clusters require it."""
    allow_plaintext: bool = False
    """Start a cloud cluster even without TLS. Anyone who reaches its scheduler can then read your rows. See
    docs/distributed-training.md#require-tls."""
    idle_s: Annotated[int, Field(ge=1)] = 600
    """The cluster shuts down after this many idle seconds."""
    start_s: Annotated[int, Field(ge=1)] = 900
    """The cluster's startup timeout, in seconds. It includes the wait in a batch system's queue."""
    shared_folders: tuple[str, ...] = ()
    """Folders that the workers see under the same absolute paths. Jobs read data and keep outputs there in place. See
    docs/distributed-training.md#share-the-data-and-the-outputs."""
    environment: tuple[str, ...] = ()
    """Environment variables to pass from the daemon to the cluster class, such as `AWS_PROFILE`."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.scheduler is not None and self.cluster is not None:
            raise ValueError("set either `scheduler` or `cluster`, not both")
        if self.cluster is not None and (self.cpu is None or self.memory_mb is None):
            raise ValueError("with `cluster`, set `cpu` and `memory_mb` to the cluster's total size")
        if (self.cluster or "").startswith(CLOUDS) and not (self.price and self.budget):
            raise ValueError("a cloud cluster needs `price` (per machine and hour) and `budget` (per month)")
        if relative := [folder for folder in self.shared_folders if not Path(folder).is_absolute()]:
            raise ValueError(f"`shared_folders` takes absolute paths, not {relative[0]!r}")
        return self

    def within(self, whole: Resources) -> Resources:
        """The available resources, capped by these settings."""
        return Resources(
            min(self.cpu or whole.cpu, whole.cpu),
            min((self.memory_mb or whole.memory_bytes >> 20) << 20, whole.memory_bytes),
            whole.gpu if self.gpu is None else min(self.gpu, whole.gpu),
        )
