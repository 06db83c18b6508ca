"""A `TrainingWorld` with several jobs, whose recipes name start files."""

import json
from dataclasses import replace

from node.engine.training.files import file_digest
from tests.tools.training import FakeLearner, TrainingWorld

START = b"initial parameters"


def recipe_with(start):
    return json.dumps({} if start is None else {"start": {"sha256": file_digest(start).hex(), "values": 600}}).encode()


class StartLearner(FakeLearner):
    """Records the start files that it is given."""

    def __init__(self, org, length):
        super().__init__(org, length)
        self.starts = []

    async def prepare(self, job, recipe, blobs, start=None):
        self.starts.append(start)
        return await super().prepare(job, recipe, blobs, start)


class StartWorld(TrainingWorld):
    """`id` and `job` refer to the latest proposal."""

    def __init__(self, folder, count=4, **terms):
        super().__init__(folder, count, length=600, **terms)
        for org, member in self.members.items():
            member.learner = StartLearner(org, 600)

    def call(self, org, method, payload):
        """Execute a transaction that must succeed, even for a member that is offline. Returns its id."""
        id_, _ = self.bench.call(org, method, payload)
        self._tell()
        return id_

    def propose(self, org, start=START, **terms):
        self.id = self.call(org, *self.proposal(replace(self.terms, recipe=recipe_with(start), **terms)))
        return self.id

    def stage(self, org, file=START):
        """Leave a start file where the commands of every release do."""
        path = self.members[org].folder / "models" / "starts" / f"{file_digest(file).hex()}.safetensors"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(file)
        return path
