"""deploy/compose.yml trains models under podman-compose."""

import json
import shutil
from functools import partial

import numpy as np
from sklearn.datasets import load_digits

from tests.external.containers.commands import Container, podman, run, until
from tests.tools import ROOT

HEART = ROOT / "node" / "app" / "practice" / "scenarios" / "heart"
HOSPITALS = {"north": "budapest", "east": "cleveland", "south": "long_beach", "west": "zurich_basel"}
MEMBERS = {org: Container(f"deploy_{org}_1") for org in HOSPITALS}
NORTH, SOUTH = MEMBERS["north"], MEMBERS["south"]


def up(*services, sandbox=False):
    """Start the containers, and wait until all members are connected."""
    files = ["compose.yml", "compose.sandbox.yml"] if sandbox else ["compose.yml"]
    run("podman-compose", *(f"--file={ROOT / 'deploy' / name}" for name in files), "up", "--detach", *services)
    for member in MEMBERS.values():
        until(partial(member.is_linked_to, 3))


def replace_south(*, sandbox=False):
    assert SOUTH.stop() == 0
    podman("rm", SOUTH.name)
    up("south", sandbox=sandbox)


def copy_in(folder):
    """Copy a folder into the volume that the members share, as /member/inputs."""
    podman("cp", folder, f"{NORTH.name}:/member/inputs")


def trained_model(job):
    """Wait for the job, check that all members have the same model, and return north's view of the job."""
    views = {org: member.json("job", "watch", job) for org, member in MEMBERS.items()}
    assert {view["state"] for view in views.values()} == {"done"}
    assert views["north"]["contributors"] == sorted(MEMBERS)
    assert len({MEMBERS[org].exec("sha256sum", view["model_path"]).stdout[:64] for org, view in views.items()}) == 1
    return views["north"]


def propose_script(folder):
    """Propose the manual's script, with a quarter of scikit-learn's digits for each member."""
    folder.mkdir()
    shutil.copy(ROOT / "docs" / "examples" / "plain-loop" / "train.py", folder)
    images, labels = load_digits(return_X_y=True)
    for index, org in enumerate(MEMBERS):
        np.savez(folder / f"{org}.npz", x=(images[index::4] / 16).astype(np.float32), y=labels[index::4])
    copy_in(folder)
    NORTH.lepton("job", "new", "--script", "inputs/train.py", "--data", "inputs/north.npz")
    return NORTH.json("job", "propose", "job.toml", "--rounds=3", "--minimum=4")["transaction"]


def test_a_secure_job_survives_the_replacement_of_a_container(tmp_path):
    up()
    assert [member.inspect(".RestartCount") for member in MEMBERS.values()] == ["0"] * 4
    run("podman", "healthcheck", "run", NORTH.name)
    inputs = shutil.copytree(HEART, tmp_path / "inputs")
    terms = json.loads((HEART / "job.json").read_text()) | {"aggregation": {"secure": True}, "minimum": 4, "rounds": 60}
    del terms["members"]
    (inputs / "job.json").write_text(json.dumps(terms))
    copy_in(inputs)
    job = NORTH.json("job", "propose", "inputs/job.json")["transaction"]
    for org, hospital in HOSPITALS.items():
        MEMBERS[org].lepton("job", "approve", job, "--data", f"inputs/{hospital}.csv", "--yes")
    until(lambda: SOUTH.exec("sh", "-c", "ls south/models/*/round-[1-9]*", check=False).returncode == 0)

    assert SOUTH.stop() == 0
    assert NORTH.json("job", "show", job)["state"] == "training"
    replace_south()

    result = trained_model(job)
    assert result["aggregation"]["secure"]
    assert result["model_round"] == 60
    assert SOUTH.json("status")["silent_until"] is None
    NORTH.lepton("model", "predict", job, "--data", "inputs/cleveland.csv", "--json", "predicted.json")


def test_a_script_trains_in_the_sandbox_and_is_refused_without_its_option(tmp_path):
    up(sandbox=True)
    job = propose_script(tmp_path / "inputs")
    for member in MEMBERS.values():
        member.lepton("program", "allow", job)

    replace_south(sandbox=False)
    refusal = SOUTH.exec("lepton", "job", "approve", job, "--data", "inputs/south.npz", "--yes", check=False)
    assert refusal.returncode != 0
    assert "masks parts of /proc" in refusal.stderr
    assert "masks parts of /proc" in SOUTH.finding("programs")["says"]
    assert NORTH.json("job", "show", job)["approved"] == []

    replace_south(sandbox=True)
    assert "run in a bubblewrap sandbox" in SOUTH.finding("programs")["says"]
    for org, member in MEMBERS.items():
        member.lepton("job", "approve", job, "--data", f"inputs/{org}.npz", "--yes")

    losses = [figures["pooled_scores"]["means"]["loss"] for figures in trained_model(job)["figures"]]
    assert min(losses) < losses[0] / 2
