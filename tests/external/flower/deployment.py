"""Runs an app on Flower's deployment runtime: a SuperLink and SuperNodes on loopback."""

import os
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import numpy as np
import psutil

HOST = "127.0.0.1"
WAIT_S = 600


def run_on_flower(app, data, nodes, folder):
    """Return the final arrays, and the mean duration of the rounds after the first."""
    folder.mkdir()
    link, *ports = free_ports(1 + nodes)
    config = f'[superlink]\ndefault = "test"\n\n[superlink.test]\naddress = "{HOST}:{link}"\ninsecure = true\n'
    (folder / "config.toml").write_text(config)
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "FLWR_HOME": str(folder),
        "FLWR_TELEMETRY_ENABLED": "0",
        "FLWR_DISABLE_UPDATE_CHECK": "1",
        "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
        "OMP_NUM_THREADS": "1",
    }
    result, log = folder / "result.npz", folder / "log"
    with ExitStack() as stack:
        output = stack.enter_context(log.open("ab"))

        def start(*command, home=folder):
            variables = environment | {"FLWR_HOME": str(home)}
            process = subprocess.Popen(command, env=variables, cwd=folder, stdout=output, stderr=output)
            stack.callback(stop, process)
            return process

        listen = ("--insecure", "--host", HOST, "--port")
        superlink = start("flower-superlink", *listen, str(link), "--disable-runtime-dependency-installation")
        while not is_listening(link):
            assert superlink.poll() is None, log.read_text()
            time.sleep(0.2)
        for index, port in enumerate(ports):
            node = f'partition-id={index} num-partitions={nodes} data-path="{data}"'
            options = ("--superlink", f"{HOST}:{link}", "--node-config", node)
            start("flower-supernode", *listen, str(port), *options, home=folder / f"node-{index}")
        start("flwr", "run", str(app), "test", "--stream", "--run-config", f'result="{result}"').wait(WAIT_S)
    assert result.exists(), log.read_text()
    with np.load(result) as saved:
        arrays = dict(saved)
    return arrays, float(np.diff(arrays.pop("times")[1:]).mean())


def free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex((HOST, port)) == 0


def stop(process):
    if process.poll() is None:
        children = psutil.Process(process.pid).children(recursive=True)
        process.kill()
        for child in children:
            with suppress(psutil.NoSuchProcess):
                child.kill()
    process.wait()
