"""What Lepton knows about the classes of dask-cloudprovider: their TLS, their machines, and how to stop those.

Most classes start virtual machines, and ECS and Fargate start tasks. Both count as machines here. The library cannot
attach to a running cluster, so each machine's attributes are recorded, and its object is rebuilt to stop it.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from types import SimpleNamespace
from typing import Any, Final

from distributed.core import Status

from node.edge.compute.settings import CLOUDS

_SECRET: Final = (
    *("set_env", "command", "env_vars", "config"),
    # ECS, GCP and Azure.
    *("environment", "task", "cloud_init", "gcp_config", "gcp_inst", "admin_password"),
)
"""Attributes that may hold secrets and are not needed to stop a machine."""


def lacks_tls(cluster: Any) -> bool:
    """Whether this is a cloud cluster that would accept connections without TLS. It need not have started."""
    if not any(base.__module__.startswith(CLOUDS) for base in type(cluster).__mro__):
        return False
    # The ECS classes have no `protocol`, and don't turn `security = true` into certificates.
    requires_encryption = getattr(cluster.security, "require_encryption", False)
    return not requires_encryption or not getattr(cluster, "protocol", "tls").startswith("tls")


def machines_of(cluster: Any) -> list[Any]:
    """The objects of a cluster's machines, including those that are still starting."""
    candidates = [getattr(cluster, "scheduler", None), *getattr(cluster, "_created", ())]
    return [machine for machine in candidates if hasattr(machine, "destroy_vm") or hasattr(machine, "task_arn")]


def attributes_of(machine: Any) -> dict[str, Any]:
    """The serializable, non-secret attributes of a machine's object."""
    attributes = {}
    for name, value in dict(vars(machine)).items():
        with suppress(TypeError, ValueError):
            if name not in _SECRET and not name.startswith("_") and value is not None:
                attributes[name] = json.loads(json.dumps(value, default=_date))
    return attributes


def was_never_created(machine: Mapping[str, Any]) -> bool:
    """Whether a recorded machine lacks the id that Amazon returns for a new one. Other clouds use the given name."""
    if "cluster_arn" in machine:
        return "task_arn" not in machine
    return "instance_tags" in machine and "instance" not in machine


def describe(machine: Mapping[str, Any]) -> str:
    """How the operator can find a recorded machine at the provider."""
    if "task_arn" in machine:
        return str(machine["task_arn"])
    if "cluster_arn" in machine:
        return f"a task in {machine['cluster_arn']}"
    return str(machine.get("name"))


async def stop(kind: Any, arguments: Mapping[str, Any], machine: Mapping[str, Any]) -> None:
    """Stop a recorded machine of a cluster of this class, unless it is gone. Raises the provider's errors."""
    if "task_arn" in machine:
        # Until it starts, the class doesn't read its region from Dask's configuration.
        arguments = {**arguments, "region_name": machine["task_arn"].split(":")[3]}
    # Nothing starts until a cluster is awaited.
    cluster = kind(**arguments, asynchronous=True)
    try:
        if "cluster_arn" in machine:
            await _stop_task(cluster, machine)
        else:
            await _rebuild(cluster, machine).close()
    except Exception as error:
        if not is_gone(error):
            raise
    finally:
        cluster.status = Status.closed


def is_gone(error: BaseException) -> bool:
    """Whether the provider replied that a machine doesn't exist. Errors about credentials also say "not found"."""
    if isinstance(reply := getattr(error, "response", None), dict):
        # Amazon replies with status 400.
        return "notfound" in str(reply.get("Error")).lower().replace(" ", "")
    return getattr(error, "status_code", None) == HTTPStatus.NOT_FOUND


async def _stop_task(cluster: Any, machine: Mapping[str, Any]) -> None:
    task_arn = machine["task_arn"]
    async with cluster._client("ecs") as ecs:
        await ecs.stop_task(cluster=machine["cluster_arn"], task=task_arn)


def _rebuild(cluster: Any, attributes: Mapping[str, Any]) -> Any:
    """A scheduler's object can stand for a worker too, because both are deleted in the same way."""
    machine = cluster.scheduler_class(**cluster.scheduler_options)
    vars(machine).update(attributes)
    if "nic_name" in attributes:
        # Azure deletes the network interface and the address through objects of its SDK, of which it needs the name.
        machine.nic = machine.public_ip = SimpleNamespace(name=attributes["nic_name"])
        machine.public_ingress = attributes.get("public_ingress", False)
    return machine


def _date(value: Any) -> str:
    if hasattr(value, "isoformat"):
        return str(value)
    raise TypeError
