"""Runs Podman, and `lepton` in its containers."""

import json
import subprocess
import time
from dataclasses import dataclass

WAIT_S = 300


def run(*command, check=True):
    result = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert result.returncode == 0 or not check, f"{command}\n{result.stdout}{result.stderr}"
    return result


def podman(*arguments):
    return run("podman", *arguments).stdout.strip()


def until(condition):
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline, f"the condition was still false after {WAIT_S} s"
        time.sleep(2)


@dataclass(frozen=True)
class Container:
    name: str

    def exec(self, *command, check=True):
        return run("podman", "exec", self.name, *command, check=check)

    def lepton(self, *arguments):
        return self.exec("lepton", *arguments).stdout.strip()

    def json(self, *arguments):
        return json.loads(self.lepton(*arguments, "--json"))

    def inspect(self, field):
        return podman("inspect", "--type=container", "--format={{" + field + "}}", self.name)

    def is_linked_to(self, peers):
        """Whether the daemon is running, and connected to that many other members."""
        result = self.exec("lepton", "status", "--json", check=False)
        return result.returncode == 0 and sum(peer["connected"] for peer in json.loads(result.stdout)["peers"]) == peers

    def finding(self, area):
        """What `lepton doctor` reports about an area."""
        report = json.loads(self.exec("lepton", "doctor", "--json", check=False).stdout)
        (finding,) = [finding for finding in report["findings"] if finding["area"] == area]
        return finding

    def stop(self):
        """Send SIGTERM, and SIGKILL after 30 s. Returns the exit code."""
        podman("stop", "--time=30", self.name)
        return int(self.inspect(".State.ExitCode"))
