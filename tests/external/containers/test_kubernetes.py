"""The pod of deploy/kubernetes.yml joins a member that runs in a plain container, as docs/deploy.md describes both.

`podman kube play` has no StatefulSet or Service, so the test takes the pod and its claim, and publishes host ports.
"""

import base64
import os
import subprocess

import yaml

from tests.external.containers.commands import Container, podman, run, until
from tests.tools import ROOT
from tests.tools.podman import IMAGE

HOST = "192.0.2.1"
"""The address of the tests' own network namespace, at which both members publish their ports."""
USER = 7400
PASSPHRASE = b"a long enough passphrase"


def start_north(folder):
    (folder / "member").mkdir(mode=0o700)
    (folder / "passphrase").write_bytes(PASSPHRASE)
    (folder / "passphrase").chmod(0o600)
    for name in ("member", "passphrase"):
        os.chown(folder / name, USER, -1)
    podman("network", "create", "north")
    member = ["run", "--network=north", f"--volume={folder / 'member'}:/member"]
    member.append(f"--volume={folder / 'passphrase'}:/run/secrets/lepton-passphrase:ro")
    addresses = ["--listen=0.0.0.0:7400", f"--address={HOST}:7400", "--join-listen=0.0.0.0:7401"]
    podman(*member, "--rm", "lepton", "init", "--org=north", *addresses)
    podman(*member, "--rm", "lepton", "network", "found", "--name=trial")
    podman(*member, "--detach", "--name=north", "--publish=7400:7400", "--publish=7401:7401", "lepton")
    return Container("north")


def write_pod(path):
    text = (ROOT / "deploy" / "kubernetes.yml").read_text().replace("registry.example/lepton", IMAGE)
    text = text.replace("north.example:7400", f"{HOST}:7500").replace("value: north", "value: east")
    _, stateful_set = yaml.safe_load_all(text)
    (claim,) = stateful_set["spec"]["volumeClaimTemplates"]
    pod = stateful_set["spec"]["template"]["spec"]
    pod["volumes"].append({"name": "member", "persistentVolumeClaim": {"claimName": claim["metadata"]["name"]}})
    for port in pod["containers"][0]["ports"]:
        port["hostPort"] = port["containerPort"] + 100
    for container in (*pod["initContainers"], *pod["containers"]):
        container["imagePullPolicy"] = "Never"
    secret = {"lepton-passphrase": base64.b64encode(PASSPHRASE).decode()}
    # As in Kubernetes, the init containers run at every start of the pod.
    annotations = {"io.podman.annotations.init.container.type": "always"}
    documents = [
        {"kind": "Secret", "metadata": {"name": "lepton-passphrase"}, "data": secret},
        {"kind": "Pod", "metadata": {"name": "lepton-0", "annotations": annotations}, "spec": pod},
    ]
    path.write_text(yaml.safe_dump_all({"apiVersion": "v1"} | document for document in documents))


def test_the_pod_joins_a_network_and_keeps_its_folder(tmp_path):
    run("ip", "address", "add", HOST, "dev", "lo")
    north = start_north(tmp_path)
    until(lambda: north.is_linked_to(0))
    write_pod(tmp_path / "pod.yml")
    podman("network", "create", "east")
    play = ["kube", "play", "--network=east", tmp_path / "pod.yml"]
    waiting, east = Container("lepton-0-network"), Container("lepton-0-lepton")

    # The command returns when the init containers have exited.
    with subprocess.Popen(["podman", *play]) as playing:
        try:
            until(lambda: playing.poll() is not None or waiting.exec("true", check=False).returncode == 0)
            waiting.lepton("network", "join", north.lepton("network", "invite"))
            north.lepton("network", "admit", "east")
            assert playing.wait() == 0
        finally:
            playing.kill()
    until(lambda: east.is_linked_to(1))
    north.exec("python", "-c", f"import socket; socket.create_connection(('{HOST}', 7500), 30)")
    assert "masks parts of /proc" in east.finding("programs")["says"]
    # The manifest's liveness probe.
    run("podman", "healthcheck", "run", east.name)

    assert east.stop() == 0
    podman("pod", "stop", "lepton-0")
    podman("pod", "rm", "lepton-0")
    podman(*play)

    until(lambda: east.is_linked_to(1))
    status = east.json("status")
    assert status["head_digest"] == north.json("status")["head_digest"]
    assert status["silent_until"] is None
