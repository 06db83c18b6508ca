"""The `[compute]` section of node.toml, which says where task items run."""

from typing import Annotated, Any, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from node.base.work import Resources

CLOUDS = "dask_cloudprovider."


class Compute(BaseModel):
    """By default items run on this machine; `scheduler` or `cluster` name a Dask cluster."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=1)] | None = None
    """The number of cores that tasks may use. The default is all."""
    memory_mb: Annotated[int, Field(ge=100)] | None = None
    gpu: Annotated[int, Field(ge=0)] | None = None
    scheduler: str | None = None
    """The address of a running Dask scheduler, such as `tls://host:8786`."""
    ca_file: str | None = None
    """The CA certificate for TLS. Like `cert_file` and `key_file`, it is relative to the member's folder."""
    cert_file: str | None = None
    key_file: str | None = None
    cluster: str | None = None
    """The class of a Dask cluster to start on demand, such as `distributed.LocalCluster`."""
    arguments: dict[str, Any] = {}
    """Keyword arguments for the cluster class."""
    price: Annotated[float, Field(ge=0)] = 0.0
    """The hourly price of each machine in the cluster."""
    budget: Annotated[float, Field(gt=0)] | None = None
    """The monthly spending limit, at which the cluster is shut down."""
    idle_s: Annotated[int, Field(ge=1)] = 600
    """The idle time after which the cluster is shut down."""
    start_s: Annotated[int, Field(ge=1)] = 900
    """How long the cluster may take to start."""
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
        return self

    def within(self, whole: Resources) -> Resources:
        """The available resources, capped by these settings."""
        return Resources(
            min(self.cpu or whole.cpu, whole.cpu),
            min((self.memory_mb or whole.memory_bytes >> 20) << 20, whole.memory_bytes),
            whole.gpu if self.gpu is None else min(self.gpu, whole.gpu),
        )
