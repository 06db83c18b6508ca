"""Interprets the instructions that deploy/Containerfile uses, and rejects all others."""

import json
import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from string import Template

from tests.tools.image.root import Root

SUITE = "bookworm"
BASE_IMAGE = f"debian:{SUITE}-slim"


@dataclass
class Image:
    root: Root
    arguments: dict[str, str] = field(default_factory=dict)
    ports: list[int] = field(default_factory=list)
    commands: dict[str, list[str]] = field(default_factory=dict)
    """ENTRYPOINT, CMD and HEALTHCHECK."""


def instructions(text: str) -> list[tuple[str, str]]:
    """Each instruction's keyword and the rest of it, with continuation lines joined."""
    lines = [line for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    return [tuple(line.split(None, 1)) for line in "\n".join(lines).replace("\\\n", "").splitlines()]


def copy_context(checkout: Path, context: Path) -> None:
    """Copy what .dockerignore admits. It must exclude everything, and then list the exceptions."""
    lines = (checkout / ".dockerignore").read_text().splitlines()
    first, *rules = [line for line in lines if line and not line.startswith("#")]
    assert first == "*", first
    for rule in rules:
        if rule.startswith("!"):
            _copy(checkout / rule[1:], context / rule[1:])
        else:
            for path in list(context.glob(rule)):
                shutil.rmtree(path)


def build(text: str, context: Path, base: Path, work: Path, arguments: dict[str, str]) -> Image:
    """Run every stage in a copy of `base` under `work`, and return the last one."""
    stages: dict[str, Image] = {}
    for keyword, rest in instructions(text):
        print(f"==> {keyword} {' '.join(rest.split())}", flush=True)
        match keyword, rest.split():
            case "FROM", [name, *alias] if name == BASE_IMAGE:
                stage = alias[-1] if alias else str(len(stages))
                image = stages[stage] = Image(Root(work / stage))
                _copy(base, image.root.folder)
            case "RUN", _:
                image.root.run(["sh", "-c", rest], _site_variables(image.root) | image.arguments)
            case "COPY", [option, source, target] if option.startswith("--from="):
                _copy(stages[option.removeprefix("--from=")].root.path(source), image.root.path(target))
            case "COPY", [source, target]:
                into_folder = target.endswith("/") and (context / source).is_file()
                _copy(context / source, image.root.path(target + Path(source).name if into_folder else target))
            case "ARG", [name]:
                image.arguments[name] = arguments[name]
            case "ENV", pairs:
                before = dict(image.root.environment)
                for name, value in (pair.split("=", 1) for pair in pairs):
                    image.root.environment[name] = Template(value).substitute(before)
            case "WORKDIR", [folder]:
                image.root.path(folder).mkdir(parents=True, exist_ok=True)
                image.root.workdir = folder
            case "USER", [user]:
                image.root.user = user
            case "EXPOSE", ports:
                image.ports += map(int, ports)
            case "ENTRYPOINT" | "CMD" | "HEALTHCHECK", _:
                image.commands[keyword] = json.loads(rest[rest.index("[") :])
            case "VOLUME", _:
                pass
            case _:
                raise ValueError(f"unsupported instruction: {keyword} {rest}")
    return image


def _site_variables(root: Root) -> dict[str, str]:
    """The proxy variables, which an engine also passes to RUN, and the CA bundle that pip uses on this machine."""
    variables = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    if bundle := os.environ.get("PIP_CERT"):
        variables["PIP_CERT"] = "/run/pip-ca.crt"
        shutil.copyfile(bundle, root.path(variables["PIP_CERT"]))
    return variables


def _copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "--archive", "--no-target-directory", str(source), str(target)], check=True)
