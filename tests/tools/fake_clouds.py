"""Fakes of dask-cloudprovider's classes, with the arguments, defaults and shutdown behaviour of its release 2025.9.0.

They are real `SpecCluster`s whose scheduler runs in this process on loopback. A machine is an entry in `CLOUD`.
"""

import secrets
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace

from botocore.exceptions import ClientError
from distributed import Scheduler, Security, SpecCluster
from distributed.core import Status
from distributed.deploy.spec import ProcessInterface

SECRET = "secret-of-the-machine"


@dataclass
class Cloud:
    resources: set[str] = field(default_factory=set)
    error: Exception | None = None
    """Raised by every deletion."""
    has_quota: bool = True

    def create(self, name):
        if not self.has_quota:
            raise RuntimeError("the quota is exhausted")
        self.resources.add(name)

    def delete(self, name, if_missing=None):
        if self.error is not None:
            raise self.error
        if name not in self.resources and if_missing is not None:
            raise if_missing
        self.resources.discard(name)


CLOUD = Cloud()


class HttpError(Exception):
    status_code = 404


class Machine(ProcessInterface):
    def __init__(self, scheduler=None, *, cluster, **_):
        super().__init__()
        self.cluster = cluster
        self.role = "worker" if scheduler else "scheduler"
        self.name = f"dask-{self.role}-{secrets.token_hex(4)}"

    async def start(self):
        self.create()
        self.address = "127.0.0.1"
        if self.role == "scheduler":
            options = {"protocol": self.cluster.scheme, "security": self.cluster.security}
            scheduler = await Scheduler(host="127.0.0.1", port=0, dashboard_address="127.0.0.1:0", **options)
            self.cluster.process, self.address = scheduler, scheduler.address
        self.status = Status.running


class VirtualMachine(Machine):
    async def destroy_vm(self):
        raise NotImplementedError

    async def close(self):
        await self.destroy_vm()
        self.status = Status.closed


class Ec2Instance(VirtualMachine):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.instance, self.instance_tags = None, {}

    def create(self):
        CLOUD.create(f"i-{self.name}")
        self.instance = {"InstanceId": f"i-{self.name}"}

    async def destroy_vm(self):
        missing = ClientError({"Error": {"Code": "InvalidInstanceID.NotFound"}}, "TerminateInstances")
        CLOUD.delete(self.instance["InstanceId"], missing)


class GcpInstance(VirtualMachine):
    """It has no `destroy_vm` of its own, and never reports that it is closed."""

    def create(self):
        self.cloud_init, self.gcp_config = SECRET, {"metadata": SECRET}
        CLOUD.create(self.name)

    async def close(self):
        CLOUD.delete(self.name, HttpError("no such instance"))


class AzureVm(VirtualMachine):
    """It deletes its network interface and its address through objects that cannot be serialized."""

    def __init__(self, scheduler=None, **options):
        super().__init__(scheduler, **options)
        self.admin_password, self.nic_name = SECRET, f"nic-{secrets.token_hex(4)}"
        self.public_ingress, self.public_ip = None if scheduler else True, None

    def create(self):
        if self.public_ingress:
            CLOUD.create(f"ip/{self.nic_name}")
            self.public_ip = SimpleNamespace(name=self.nic_name)
        CLOUD.create(self.nic_name)
        self.nic = SimpleNamespace(name=self.nic_name)
        CLOUD.create(self.name)

    async def destroy_vm(self):
        CLOUD.delete(self.name)
        CLOUD.delete(self.nic.name)
        if self.public_ingress:
            CLOUD.delete(f"ip/{self.public_ip.name}")


class EcsTask(Machine):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.cluster_arn, self.task_arn = "arn:aws:ecs:eu-west-1:1:cluster/dask", None

    def create(self):
        arn = f"arn:aws:ecs:eu-west-1:1:task/dask/{self.name}"
        CLOUD.create(arn)
        self.task_arn = arn

    async def close(self):
        CLOUD.delete(self.task_arn)
        self.status = Status.closed


class CloudCluster(SpecCluster):
    __module__ = "dask_cloudprovider.fake"
    process = None

    def __init__(self, machine, n_workers, **options):
        spec = {"cls": machine, "options": {"cluster": self}}
        super().__init__(dict.fromkeys(range(n_workers), spec), spec, spec, **options)


class VMCluster(CloudCluster):
    def __init__(self, n_workers=0, security=True, protocol=None, **options):
        self.scheme = self.protocol = protocol or ("tls" if security else "tcp")
        self.scheduler_options = {"cluster": self}
        security = Security.temporary() if security else None
        super().__init__(self.scheduler_class, n_workers, security=security, **options)


class EC2Cluster(VMCluster):
    scheduler_class = Ec2Instance


class GCPCluster(VMCluster):
    scheduler_class = GcpInstance


class AzureVMCluster(VMCluster):
    scheduler_class = AzureVm


class FargateCluster(CloudCluster):
    """Like `ECSCluster`, it leaves `security` to Dask, whose default is none."""

    def __init__(self, n_workers=0, region_name=None, **options):
        self._region_name = region_name
        super().__init__(EcsTask, n_workers, **options)

    @property
    def scheme(self):
        return "tls" if self.security.require_encryption else "tcp"

    @asynccontextmanager
    async def _client(self, name):
        async def stop_task(cluster, task):
            assert (name, self._region_name) == ("ecs", cluster.split(":")[3])
            CLOUD.delete(task)

        yield SimpleNamespace(stop_task=stop_task)
