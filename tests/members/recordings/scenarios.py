"""The steps that are recorded for each model family."""

import json
import re
from pathlib import Path

from node.app.authoring.files.jobfile import JobFile
from node.base.errors import ExplainedError
from tests.members.recordings.transcript import Transcript

MEMBERS = {"tabular": 2, "program": 2, "script": 1, "flower": 1, "trees": 2}
DRAFTS = {
    "tabular": "job new rows.csv --label ill",
    "program": "program new drafted.py",
    "script": "job new --script train.py --data rows.csv",
    "flower": "job new --flower app --data rows.csv",
    "trees": "job new rows.csv --label ill --model trees",
}
THREE = 'participants = ["a", "b", "c"]\n'
TABLES = {
    "private": "[privacy]\nepsilon = 4\n",
    "median": '[aggregation]\nrule = "median"\n',
    "bits": "[aggregation]\nbits = 8\n",
    "momentum": "[aggregation]\nmomentum = 0.5\n",
    "max_update": "[aggregation]\nsecure = true\nmax_update = 1\n",
    "no masks": "[aggregation]\nsecure = false\n",
    "training": '[recipe.training]\nepochs = 2\noptimiser = "sgd"\nlearning_rate = 0.5\n',
}
"""Tables that some family rejects. Each replaces the table of the same name in a job file."""
LINES = {
    "minimum": ("name = ", "minimum = 2\nname = "),
    "start_with": ("name = ", "start_with = 2\nname = "),
    "unknown fields": ("name = ", "max_depth = 3\nepochs = 3\nname = "),
    "clip": ("[recipe]\n", "[recipe]\nclip = 5.0\n"),
    "metric": ("[recipe]\n", '[recipe]\nmetric = { name = "accuracy", direction = "maximize", range = [0, 1] }\n'),
    "transform": ('kind = "numeric"', 'kind = "numeric", transform = "signed_log"'),
    "survival": ('label = "ill"', 'label = { kind = "survival", name = "day", event = "ill" }'),
}
"""Other settings that some family rejects, as the text to find in a job file and its replacement."""


async def record_basics(shell: Transcript, family: str) -> None:
    """Draft, train and show a job, and try what needs no further training or tracing."""
    await _draft(shell, family)
    _edit(shell, family)
    await _propose(shell, family)
    await shell.run("job show JOB", "model show JOB", "model list JOB")
    await _train(shell, family)
    await shell.run("job show JOB", "job show JOB --verbose", "job compare JOB JOB", "model list", "model list JOB")
    await shell.run("model show JOB", "model show JOB --json", "model show JOB/9", "job show JOB --json")
    await shell.run("model features JOB --data rows.csv --out features.parquet", "model export JOB --out model.json")
    await shell.run("model export JOB --out model.safetensors")
    for name in ("model.json", "model.safetensors"):
        if Path(name).exists():  # noqa: ASYNC240
            shell.sha256sum(name)
    if family == "script":
        await shell.run("model export JOB --out model.onnx", "model finetune JOB")
    if family == "trees":
        await shell.run("job logs JOB", "model finetune JOB --learning-rate 2", "model show JOB/1")
        await shell.run("model export JOB --out model.pt", "model export JOB --out model.bin")


async def record_uses(shell: Transcript, family: str) -> None:
    """Run a trained model in every way, and continue its job."""
    if family in ("script", "flower"):
        await _draft(shell, family)
    await shell.run(f"job check {family}.toml --data rows.csv --verbose")
    await _propose(shell, family)
    await _train(shell, family)
    await shell.run("model predict JOB --data rows.csv", "model evaluate JOB", "model evaluate JOB --data rows.csv")
    # The metrics depend on a random split of the training rows.
    await shell.tail("model finetune JOB --rounds 1 --learning-rate 0.5 --out tuned.safetensors", 1)
    await shell.run("model export JOB --out model.onnx", "model export JOB --out model.pt")
    await shell.run("model export JOB --out model.bin")
    _describe_exports(shell)
    async with shell.client() as client:
        await _record_proposal(shell, await client.jobs.continue_from(shell.job, rounds=1), "continued")


async def _draft(shell: Transcript, family: str) -> None:
    if family == "program":
        await shell.run(DRAFTS[family])
        shell.cat("drafted.py")
        return
    has_program = family in ("script", "flower")
    out = f"{family}.toml" if has_program else "drafted.toml"
    await shell.run(f"{DRAFTS[family]} --out {out}")
    shell.cat(out)
    if has_program:
        _record_program(shell, family)
    options = ("--epsilon 4 --accept ranges-from-rows", "--event ill")
    await shell.run(*(f"{DRAFTS[family]} {option} --out other.toml --force" for option in options))


def _record_program(shell: Transcript, family: str) -> None:
    (requirements,) = Path().glob(f"{family}*/requirements.txt")
    # The installed versions would otherwise become part of the recipe and of the model's digest.
    requirements.write_text(re.sub(r"[<>=~].*", "", requirements.read_text()))
    for path in sorted(requirements.parent.glob("[!.]*.*")):
        shell.cat(str(path))


def _edit(shell: Transcript, family: str) -> None:
    text = THREE + re.sub(r"(?m)^(patience|#).*\n", "", Path(f"{family}.toml").read_text())
    edited = {name: text.replace(old, new, 1) for name, (old, new) in LINES.items() if old in text}
    for name, table in TABLES.items():
        edited[name] = re.sub(rf"(?m)^{re.escape(table.splitlines()[0])}\n(.+\n)*", "", text) + f"\n{table}"
    file = Path("edited.toml")
    for name, contents in edited.items():
        file.write_text(contents)
        said: list[str] = []
        try:
            JobFile.read(file, warn=said.append).check(file)
        except ExplainedError as error:
            said.append(str(error))
        shell.add(f"job file with {name}", "\n".join(said) or "accepted")


async def _propose(shell: Transcript, family: str) -> None:
    async with shell.client() as client:
        outcome = await client.jobs.propose(Path(f"{family}.toml"))
    shell.job = outcome.id
    await _record_proposal(shell, outcome, "job")


async def _record_proposal(shell: Transcript, outcome, name: str) -> None:
    shell.hide(outcome.id, name)
    await shell.cluster.until_height(outcome.height)
    async with shell.client() as client:
        transaction = await client.ledger.transaction(outcome.id)
    payload = bytes.fromhex(transaction["payload"])
    recipe = payload[payload.index(b'{"') : payload.rindex(b"}") + 1]
    shell.add(f"recipe of <{name}>", recipe.decode())
    shell.add(f"payload of <{name}>", f"{transaction['contract']} {transaction['method']} {payload.hex()}")


async def _train(shell: Transcript, family: str) -> None:
    for org in shell.cluster.members:
        async with shell.client(org) as client:
            if family not in ("tabular", "trees"):
                await client.programs.allow(shell.job)
            await client.jobs.approve(shell.job, shell.cluster[org].folder.root / "own.csv")
    await shell.tail("job watch JOB", 3)
    async with shell.client() as client:
        version = (await client.models.show(shell.job)).version
        if (await client.jobs.get(shell.job))["boosting"]:
            # The number of checkpoints depends on the machine's speed.
            shell.hide(version["path"].rpartition("/")[2], "model file")
    for org, part in version["contributors"].items():
        shell.hide(part["data"], f"salted hash of {org}")
    shell.sha256sum(version["path"])


def _describe_exports(shell: Transcript) -> None:
    """The bytes of these formats name the versions of torch and onnx, so only their contents are recorded."""
    import onnx
    import torch

    if Path("model.pt").exists():
        shell.add("tensors of model.pt", json.dumps({name: t.tolist() for name, t in torch.load("model.pt").items()}))
    if Path("model.onnx").exists():
        graph = onnx.load("model.onnx").graph
        ports = [onnx.helper.printable_value_info(port) for port in (*graph.input, *graph.output)]
        shell.add("inputs and outputs of model.onnx", "\n".join(ports))
