"""The deployment files agree with each other and with the command line. `scripts/test --with containers` runs them."""

import configparser
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from node.app.folder.settings import read_settings
from node.base.limits import OPEN_BYTES_MAX
from node.cli.main import lepton

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"


def init(folder, options):
    passphrase = folder / "passphrase"
    passphrase.write_text("a long enough passphrase")
    passphrase.chmod(0o600)
    arguments = ["--dir", str(folder / "member"), "init", *options, "--passphrase-file", str(passphrase)]
    return CliRunner().invoke(lepton, arguments)


def start(pod, folder):
    variables = {"PATH": os.defpath, "LEPTON_DIR": str(folder)}
    subprocess.run(pod["initContainers"][0]["command"], env=variables, check=True)


def manifest(name):
    return list(yaml.safe_load_all((DEPLOY / name).read_text()))[-1]


@pytest.mark.parametrize("name", ["kubernetes.yml", "kubernetes-maintenance.yml"])
def test_a_new_pod_undoes_a_reapplied_fs_group(tmp_path, name):
    document, member = manifest(name), tmp_path / "member"
    init(tmp_path, ["--org", "north"])
    for path in (member, *member.rglob("*")):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))

    start(document["spec"].get("template", document)["spec"], member)

    assert {path.stat().st_mode & 0o7777 for path in (member, *member.rglob("*"))} == {0o600, 0o700}


def test_the_maintenance_pod_has_the_members_volume_and_leaves_a_new_one_empty(tmp_path):
    stateful_set, claim = manifest("kubernetes.yml"), manifest("kubernetes-volume.yml")
    member, pod = stateful_set["spec"]["template"]["spec"], manifest("kubernetes-maintenance.yml")["spec"]
    (template,) = stateful_set["spec"]["volumeClaimTemplates"]
    name = f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-0"

    start(pod, tmp_path / "north")

    assert os.listdir(tmp_path) == []
    assert (claim["metadata"]["name"], claim["spec"]) == (name, template["spec"])
    assert pod["volumes"] == [{"name": "member", "persistentVolumeClaim": {"claimName": name}}, *member["volumes"]]
    assert pod["securityContext"] == member["securityContext"]
    for field in ("image", "volumeMounts", "securityContext"):
        assert pod["containers"][0][field] == member["containers"][0][field]
    assert all(variable in member["containers"][0]["env"] for variable in pod["containers"][0]["env"])


def test_the_image_and_the_manifest_expose_the_ports_that_the_member_opens(tmp_path):
    service, stateful_set = yaml.safe_load_all((DEPLOY / "kubernetes.yml").read_text())
    pod = stateful_set["spec"]["template"]["spec"]
    first = pod["initContainers"][0]
    variables = {variable["name"]: variable["value"] for variable in first["env"]}
    options = re.search("lepton init(.*)", first["command"][-1])[1]
    options = re.sub(r"\$(\w+)", lambda match: variables[match[1]], options)

    assert init(tmp_path, shlex.split(options)).exit_code == 0
    for _ in range(2):
        start(pod, tmp_path / "member")

    settings = read_settings(tmp_path / "member")
    ports = [int(address.removeprefix("0.0.0.0:")) for address in (settings.listen, settings.join_listen)]
    assert [port["port"] for port in service["spec"]["ports"]] == ports
    metrics = settings.metrics.listen.removeprefix("0.0.0.0:")
    assert stateful_set["spec"]["template"]["metadata"]["annotations"]["prometheus.io/port"] == metrics
    assert [port["containerPort"] for port in pod["containers"][0]["ports"]] == [*ports, int(metrics)]
    assert f"EXPOSE {' '.join(map(str, ports))}" in (DEPLOY / "Containerfile").read_text().splitlines()


def test_the_pod_has_the_units_time_to_stop_and_room_for_the_largest_decrypted_data():
    pod = manifest("kubernetes.yml")["spec"]["template"]["spec"]
    unit = configparser.ConfigParser(strict=False)
    unit.read(DEPLOY / "lepton.service")
    volumes = {volume["name"]: volume.get("emptyDir") for volume in pod["volumes"]}
    mounts = {mount["mountPath"]: volumes.get(mount["name"]) for mount in pod["containers"][0]["volumeMounts"]}

    assert pod["terminationGracePeriodSeconds"] == unit["Service"].getint("TimeoutStopSec")
    for folder in ("/tmp", "/dev/shm"):
        assert mounts[folder]["medium"] == "Memory"
        assert int(mounts[folder]["sizeLimit"].removesuffix("Gi")) << 30 > OPEN_BYTES_MAX


def test_the_passphrase_secret_is_found_and_does_not_cover_service_account_tokens():
    _, stateful_set = yaml.safe_load_all((DEPLOY / "kubernetes.yml").read_text())
    pod = stateful_set["spec"]["template"]["spec"]

    for container in (*pod["initContainers"], *pod["containers"]):
        (path,) = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "passphrase"]
        assert {"name": "CREDENTIALS_DIRECTORY", "value": path} in container["env"]
        # /var/run is a link to /run.
        assert not Path("/run/secrets/kubernetes.io/serviceaccount").is_relative_to(path.removeprefix("/var"))


@pytest.mark.parametrize(
    ("address", "error"),
    [("7401", "host:port"), ("0.0.0.0:74010", "host:port"), ("0.0.0.0:7400", "different port")],
)
def test_a_bad_join_address_creates_no_member(tmp_path, address, error):
    result = init(tmp_path, ["--org", "north", "--listen", "0.0.0.0:7400", "--join-listen", address])

    assert result.exit_code != 0
    assert error in result.output + str(result.exception)
    assert not (tmp_path / "member").exists()


def test_compose_builds_the_image_once_and_never_pulls_it():
    services = yaml.safe_load((DEPLOY / "compose.yml").read_text())["services"].values()

    assert sum("build" in service for service in services) == 1
    assert {service["pull_policy"] for service in services} == {"build", "never"}


def test_the_backup_unit_uses_the_daemons_user_folder_and_passphrase():
    daemon, backup = (configparser.ConfigParser(strict=False, interpolation=None) for _ in range(2))
    daemon.read(DEPLOY / "lepton.service")
    backup.read(DEPLOY / "lepton-backup.service")

    for name in ("User", "Environment", "LoadCredential"):
        assert backup["Service"][name] == daemon["Service"][name]
    assert daemon["Service"]["Environment"].removeprefix("LEPTON_DIR=") in backup["Service"]["ReadWritePaths"].split()


def test_the_unit_survives_oom_kills_and_has_no_setting_that_breaks_the_sandbox():
    unit = configparser.ConfigParser(strict=False)
    unit.read(DEPLOY / "lepton.service")

    assert unit["Service"]["OOMPolicy"] == "continue"
    assert unit["Service"]["KillMode"] == "mixed"
    assert "seccomp" in unit["Service"]["SystemCallFilter"].split()
    # tests/external/sandbox/test_deployment.py reproduces the settings that are mounts.
    assert [name for name in ("RestrictNamespaces", "RestrictSUIDSGID", "ProcSubset") if name in unit["Service"]] == []


def unit_settings(name):
    lines = (DEPLOY / name).read_text().splitlines()
    return "\n".join(line for line in lines if not line.startswith(("#", "Description=")))


@pytest.mark.parametrize("name", ["lepton.service", "lepton-backup.service", "lepton-backup.timer"])
def test_a_template_differs_from_its_unit_only_in_the_user_and_the_members_paths(name):
    private = r"(User=|StateDirectory=|/var/lib/|/var/backups/|/etc/)lepton"

    assert unit_settings(name.replace(".", "@.")) == re.sub(private, r"\g<0>-%i", unit_settings(name))
