"""A remote client sends a draft's newer settings only if the network's protocol version has them."""

import tomllib

import pytest

from node.api.remote.forwarding import RemoteSession
from node.api.remote.statistics import RemoteStudies
from node.api.remote.training import RemoteJobs
from node.api.session import always_confirm
from node.base.no_folder import NO_FOLDER

STUDY = """
name = "trial"
purpose = "research"
expires = 2999-01-01
complete_cases = true
columns.days = { time_grid = [30, 60], time_unit = "days" }
cohorts.all = {}
"""
OUTCOME = {"id": "00", "final": True, "height": 1, "accepted": True, "code": "", "reason": "", "notes": []}


class Server:
    """A connection that keeps the arguments of the last proposal."""

    def __init__(self, protocol):
        self.protocol = protocol
        self.session = RemoteSession(NO_FOLDER, always_confirm, print, None, None, self)

    async def call(self, method, **arguments):
        if method == "member.status":
            return {"protocol": self.protocol}
        self.received = arguments
        return OUTCOME

    async def upload(self, content):
        raise AssertionError("these proposals have no files")


@pytest.mark.parametrize(("protocol", "is_sent"), [(7, False), (8, True)])
@pytest.mark.parametrize("method", ["propose", "amend"])
async def test_study_has_only_the_keys_of_the_protocol_version(tmp_path, method, protocol, is_sent):
    server = Server(protocol)
    (tmp_path / "study.toml").write_text(STUDY)

    outcome = await getattr(RemoteStudies(server.session), method)(file=tmp_path / "study.toml")

    study = tomllib.loads(server.received["text"])
    assert ("complete_cases" in study) == ("time_unit" in study["columns"]["days"]) == is_sent
    assert ["ignores `complete_cases`" in note for note in outcome.notes] == ([] if is_sent else [True])


@pytest.mark.parametrize(("protocol", "is_sent"), [(7, False), (8, True)])
async def test_job_has_only_the_keys_of_the_protocol_version(protocol, is_sent):
    server = Server(protocol)
    column = {"kind": "numeric", "name": "age", "typical": [7, 300]}

    outcome = await RemoteJobs(server.session).propose_prepared({"recipe": {"columns": [column]}})

    assert ("typical" in server.received["job"]["recipe"]["columns"][0]) == is_sent
    assert ["ignore `typical`" in note for note in outcome.notes] == ([] if is_sent else [True])
