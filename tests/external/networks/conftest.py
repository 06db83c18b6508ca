"""Fixtures for `scripts/test --with networks`, which runs these tests in network and mount namespaces of their own."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from node.api import Member
from node.base.types import Digest
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import job
from tests.cluster.conftest import tools  # noqa: F401
from tests.unit.edge.transport.conftest import parties  # noqa: F401


@pytest.fixture(scope="session", autouse=True)
def _isolated():
    own = os.readlink("/proc/self/ns/net")
    if os.environ.get("LEPTON_HOST_NETWORK", own) == own:
        pytest.exit("run these tests with scripts/test --with networks", 2)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@pytest.fixture
def etc(tmp_path):
    """Replaces a file in /etc, in this mount namespace only, until the test ends."""
    mounted = []

    def replace(name, text):
        (tmp_path / name).write_text(text)
        subprocess.run(["mount", "--bind", tmp_path / name, Path("/etc", name)], check=True)
        mounted.append(Path("/etc", name))

    # Other sources, such as systemd-resolved, would reach outside the namespace.
    replace("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
    yield replace
    for path in mounted:
        subprocess.run(["umount", "--lazy", path], check=True)


class SecureJob:
    """A job with secure aggregation, in which all members of a site take part."""

    def __init__(self, site):
        self._site = site

    async def start(self, model, rounds, **options):
        recipe = {
            "label": "ill",
            "columns": [{"kind": "numeric", "name": "age"}],
            "model": model,
            "training": {"epochs": 1, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 0.05},
            "seed": 0,
        }
        terms = {"name": "test", "purpose": "tests", "rounds": rounds, "aggregation": {"secure": True}}
        file = self._site.root / "job.json"
        file.write_text(json.dumps({**terms, "recipe": recipe}))
        async with Member(self._site.folder(self._site.orgs[0])) as member:
            self.id = Digest((await member.jobs.propose(file, **options)).transaction)
        await self._site.same_head()
        for org in self._site.orgs:
            rows = self._site.folder(org) / "rows.csv"
            rows.write_text("age,ill\n" + "".join(f"{30 + at % 60},{int(at % 60 > 25)}\n" for at in range(200)))
            async with Member(self._site.folder(org)) as member:
                await member.jobs.approve(self.id.hex(), rows)

    def state(self):
        with self._site.reading(self._site.orgs[0]) as reader:
            return job(view(reader, "training"), self.id)

    async def until(self, holds, what):
        await self._site.until(lambda _: holds(self.state()), what, 150, self._site.orgs[:1])
        return self.state()

    def contributors(self, number):
        return self._site.training_round(self._site.orgs[0], self.id, number).candidates


@pytest.fixture
def secure_job():
    return SecureJob
