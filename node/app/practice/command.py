"""`lepton spawn`: starts a local network, trains a model on it, compares it with baselines, and shuts down."""

import asyncio
import json
import os
import shlex
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from rich.console import Console

import node
from node.app.authoring.files.jobfile import read_proposal
from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from node.app.practice.comparison import Comparison, MemberComparison, measure, program_files, program_output
from node.app.practice.drafted import keep_draft
from node.app.practice.flower import flower_scenario
from node.app.practice.hints import Hints, with_hints
from node.app.practice.plan import (
    SCENARIOS,
    Scenario,
    Share,
    job_of,
    member_names,
    partition_rows,
    read_scenario,
    write_job,
)
from node.app.practice.practice import allow_unsandboxed_programs
from node.app.practice.preflight import check_files, check_shares
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.protections import Protections, check, protect
from node.app.practice.run import (
    Ended,
    has_scores,
    outputs_note,
    propose_and_approve,
    settle,
    watch,
)
from node.app.practice.screen import Screen, counted, print_line, short_path, show_comparison
from node.app.practice.script import result_scores, score_lines, script_scenario, wait_for_scripts
from node.app.practice.signals import until_signalled
from node.app.practice.study import has_tables, start_study
from node.app.practice.trees import with_trees
from node.app.practice.validation import seed_splits, with_split_keys, with_validation
from node.app.text.terminal import plain_console
from node.base.errors import ExplainedError
from node.base.messages import has_code
from node.base.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN
from node.ledger.protocol import LATEST

NO_EARLY_STOPPING = (
    "`patience` had no effect, because no member published a validation score. A member needs at least "
    f"{REPORTED_ROWS_MIN} validation rows for that, and {REPORTED_CLASS_ROWS_MIN} of each class. With "
    f"pooled_metrics, the members need {REPORTED_ROWS_MIN} in total."
)


@dataclass(frozen=True, slots=True)
class SpawnOptions:
    """The command's options. None selects the scenario's default."""

    scenario: str
    members: int | None
    rounds: int | None
    seed: int
    keep: bool
    dir: Path | None
    json: Path | None
    protections: Protections = field(default_factory=Protections)
    flower: Path | None = None
    """A Flower app to run instead of the scenario."""
    data: tuple[Path, ...] = ()
    files: tuple[Path, ...] = ()
    """The draft's extra files."""
    run_config: tuple[str, ...] = ()
    node_config: tuple[str, ...] = ()
    script: Path | None = None
    """A training script to run instead of the scenario, with its `arguments`."""
    arguments: tuple[str, ...] = ()
    trees: bool = False
    """Whether trees replace the scenario's model."""
    hints: Hints = field(default_factory=Hints)
    verbose: bool = False


def spawn(options: SpawnOptions) -> int:
    """Create the network, train, and show the results. Returns the exit code. Raises `ExplainedError`."""
    if options.script is not None:
        with script_scenario(
            options.script, options.arguments, options.data, options.members, options.files
        ) as drafted:
            return asyncio.run(until_signalled(_run(options, drafted), "spawn"))
    if options.flower is None:
        scenario = read_scenario(options.scenario)
        return asyncio.run(until_signalled(_run(options, with_trees(scenario) if options.trees else scenario), "spawn"))
    with flower_scenario(
        options.flower,
        options.data,
        options.members,
        files=options.files,
        run_config=options.run_config,
        node_config=options.node_config,
    ) as scenario:
        return asyncio.run(until_signalled(_run(options, scenario), "spawn"))


async def _run(options: SpawnOptions, baseline: Scenario) -> int:
    started = time.monotonic()
    # The baselines use the scenario's own settings, so that the comparison shows what the protections cost.
    baseline = replace(
        with_hints(baseline, options.hints),
        folder=baseline.folder.absolute(),
        rounds=options.rounds or baseline.rounds,
        recipe=baseline.recipe | {"seed": options.seed},
    )
    scenario = with_validation(protect(baseline, options.protections))
    members = member_names(scenario, options.members)
    rounds = options.rounds or scenario.rounds
    check(scenario, len(members), rounds)
    recipe = read_proposal(scenario.folder, job=job_of(scenario), count=len(members), protocol=LATEST).terms.recipe
    await asyncio.to_thread(check_files, scenario, [file for _, file in members], recipe)
    root = root_of(options.dir, scenario.name)
    if options.json is not None:
        require_writable(options.json)
    # Naming the file keeps the screen visible while a program's output is redirected.
    console = plain_console(file=sys.stdout)
    cluster = ProcessCluster(root, [org for org, _ in members])
    is_demo = baseline.folder.is_relative_to(SCENARIOS)
    approved, study_note = False, ""
    try:
        with Screen(console, is_verbose=options.verbose) as screen:
            screen.say(scenario.title)
            screen.step("Creating the network")
            scenario, job_file = write_job(scenario, root, options.seed)
            if options.flower or options.script:
                scenario = keep_draft(scenario, root / ("flower" if options.flower else "script"))
            shares = await asyncio.to_thread(partition_rows, scenario, members, root, options.seed)
            shares = await asyncio.to_thread(check_shares, shares, recipe)
            await asyncio.to_thread(cluster.found, scenario.name)
            await asyncio.to_thread(seed_splits, scenario, cluster, options.seed)
            if scenario.spec.program is not None:
                allow_unsandboxed_programs(cluster, scenario.folder)
            screen.step("Starting the members")
            await cluster.start()
            place = "on this machine" if is_demo and not options.verbose else f"in {short_path(root)}"
            screen.say(f"Started {counted(len(members), 'member')} {place}")
            job = await propose_and_approve(cluster, job_file, shares, rounds, screen, is_demo=is_demo)
            approved = True
            login = login_of(Folder(cluster.folder(cluster.orgs[0])))
            screen.say(f"Watch the training in the dashboard:\n{login.link()}")
            if options.keep:
                print_member_commands(console, cluster)
            try:
                await watch(cluster, job, rounds, screen, has_long_rounds=scenario.spec.family.owns_loop)
                if scenario.spec.family.is_resident:
                    screen.step("Running the rest of the script")
                    await wait_for_scripts(cluster, job)
            finally:
                say = screen.detail if is_demo else screen.say
                say(outputs_note(cluster, job))
            if options.keep and has_tables(shares):
                screen.step("Approving a study")
                study_note = await _start_study(cluster, scenario, shares)
            ended = await settle(cluster, job)
            await _say_ending(screen, cluster, job, ended, rounds)
            scores = await result_scores(cluster, ended.statuses, job) if scenario.spec.family.is_resident else None
            for line in score_lines(scores) if scores else ():
                screen.say(line)
            with (
                program_output(root / "baselines.log", screen.say),
                program_files(root / "baselines.outputs", screen.say),
            ):
                comparison = await asyncio.to_thread(
                    measure,
                    baseline,
                    with_split_keys(shares, cluster),
                    baseline.rounds,
                    ended.model,
                    screen.step,
                    screen.say,
                )
        seconds = time.monotonic() - started
        _show_details(screen, ended, seconds)
        if comparison is not None:
            show_comparison(console, comparison, scenario.spec.selection)
        if options.json is not None:
            content = as_json(scenario, options.seed, rounds, cluster, ended, comparison, seconds)
            options.json.write_text(json.dumps(content | ({"validation": scores} if scores else {}), indent=2) + "\n")
        if scenario.spec.family.owns_loop:
            screen.say(f"\nNext, export the model:\n  {_export_command(cluster, ended)}")
        elif not options.keep:
            screen.say("\nNext, run this again with --keep, to leave the network running and try other commands.")
        return 0
    finally:
        if options.keep and approved:
            cluster.release()
            print_line(console, f"\nThe network is still running in {short_path(root)}")
            print_line(console, f"Its training job has the id {job.hex()[:8]}.{study_note}")
        else:
            cluster.stop()


async def _say_ending(screen: Screen, cluster: ProcessCluster, job: bytes, ended: Ended, rounds: int) -> None:
    finished, patience, noun = ended.job["training_round"], ended.job["patience"], "round"
    if (boosting := ended.job["boosting"]) is not None:
        finished, patience, noun = boosting["rounds"] or 0, boosting["patience"], "boosting round"
    screen.say(f"Finished {counted(finished, noun)} of federated training.")
    if boosting is not None and patience and finished < rounds:
        screen.say(f"Stopped early, after {counted(patience, 'round')} without improvement.")
    if ended.job["patience"] and not await has_scores(cluster, next(iter(ended.statuses)), job):
        screen.say(NO_EARLY_STOPPING)
    async with cluster.client(next(iter(ended.statuses))) as client:
        details = await client.job(job)
        if finished < rounds and details["stopped_because"]:
            screen.say(details["stopped_because"])
        for note in details["notes"]:
            if has_code(note, "rounds-missed") or has_code(note, "always-late"):
                screen.say(note)


async def _start_study(cluster: ProcessCluster, scenario: Scenario, shares: list[Share]) -> str:
    """Returns the lines that say how to use the study. Data that doesn't suit one must not fail the run."""
    try:
        _, study = await start_study(cluster, scenario, shares)
    except ExplainedError as error:
        # A script's data need not be a table, whatever its suffix.
        return "" if scenario.spec.family.owns_loop else f"\nIt has no study for statistics: {error}"
    columns = list(study.plan.columns)[:3]
    command = shlex.join(["--dir", str(cluster.folder(cluster.orgs[0])), "stats", "table1", *columns])
    return f"\nIt has an approved study. For a first federated statistic, run:\n  {_lepton()} {command}"


def _lepton() -> str:
    script = Path(sys.executable).with_name("lepton")
    return str(short_path(script)) if script.exists() else f"{sys.executable} -m node.cli"


def clusters_folder() -> Path:
    """The default parent of local networks: `clusters/` in the checkout, or else in the working directory."""
    checkout = Path(node.__file__).parents[1]
    return (checkout if (checkout / "scripts" / "spawn").is_file() else Path.cwd()) / "clusters"


def root_of(dir: Path | None, name: str) -> Path:
    """Create the network's folder: `dir`, or a new one in `clusters/`. Raises `ClusterError`, `OSError`."""
    root = (dir or clusters_folder() / f"{name}-{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}").resolve()
    if root.exists() and any(root.iterdir()):
        raise ClusterError(f"{root} is not empty; choose another folder with --dir")
    root.mkdir(parents=True, exist_ok=True)
    return root


def require_writable(file: Path) -> None:
    """Raise `ClusterError` if the file cannot be written, so that a long run fails early."""
    if file.is_dir() or not os.access(file if file.exists() else file.parent, os.W_OK):
        raise ClusterError(f"{file} cannot be written; choose another file with --json")


def print_member_commands(console: Console, cluster: ProcessCluster) -> None:
    """Print the commands for using a network that stays running."""
    lepton = _lepton()
    print_line(console, "The members keep running after this command exits. To inspect them, run:")
    for org in cluster.orgs:
        print_line(console, f"  {lepton} --dir {cluster.folder(org)} status")
    print_line(console, f"To stop them all, run: {lepton} practice stop {shlex.quote(str(cluster.root))}")
    print_line(console, "To stop a member, send SIGTERM to the pid in its status. To restart it, run:")
    print_line(console, f"  {lepton} --dir {cluster.folder(cluster.orgs[0])} run")


def _show_details(screen: Screen, ended: Ended, seconds: float) -> None:
    head = next(iter(ended.statuses.values()))
    screen.detail(f"\nModel:   {short_path(Path(ended.model_path))}")
    screen.detail(f"SHA-256: {ended.job['model']}")
    screen.detail(f"Ledger:  height {head['height']}, head {head['head_digest'][:16]}")
    screen.detail(f"Time:    {seconds:.0f} s")


def _export_command(cluster: ProcessCluster, ended: Ended) -> str:
    member = short_path(cluster.folder(cluster.orgs[0]))
    model = short_path(Path(ended.model_path))
    words = ["--dir", str(member), "model", "export", "--model", str(model), "--out", "model.safetensors"]
    return f"{_lepton()} {shlex.join(words)}"


def as_json(
    scenario: Scenario,
    seed: int,
    rounds: int,
    cluster: ProcessCluster,
    ended: Ended,
    comparison: Comparison | None,
    seconds: float,
) -> dict[str, Any]:
    """The contents of the file that `--json` writes."""
    head = max(ended.statuses.values(), key=lambda status: int(status["height"]))
    members = []
    results = {} if comparison is None else {member.org: _member_metrics(member) for member in comparison.members}
    for org in sorted(cluster.orgs):
        status: Mapping[str, Any] = ended.statuses.get(org) or {}
        members.append(
            {
                "org": org,
                "pid": status.get("pid"),
                "dir": str(cluster.folder(org)),
                "height": status.get("height"),
                "head_digest": status.get("head_digest"),
                **results.get(org, {}),
            }
        )
    return {
        "scenario": scenario.name,
        "metric": scenario.spec.selection.title,
        "seed": seed,
        "rounds": rounds,
        "aggregation": ended.job["aggregation"],
        "height": head["height"],
        "head_digest": head["head_digest"],
        "model_digest": ended.job["model"],
        "model_path": ended.model_path,
        "seconds": round(seconds, 3),
        "members": members,
        "overall": None if comparison is None else _overall_metrics(comparison),
    }


def _member_metrics(member: MemberComparison) -> dict[str, Any]:
    return {
        "positives": member.together.positives,
        "negatives": member.together.negatives,
        "auc_alone": member.alone.auc if member.alone else None,
        "auc_together": member.together.auc,
        "accuracy_alone": member.alone.accuracy if member.alone else None,
        "accuracy_together": member.together.accuracy,
        "r_squared_together": member.together.r_squared,
        "mean_error_together": member.together.mean_error,
        "metrics_alone": member.alone.metrics if member.alone else None,
        "metrics_together": member.together.metrics,
    }


def _overall_metrics(comparison: Comparison) -> dict[str, Any]:
    aucs = comparison.alone_aucs
    return {
        "auc_alone_mean": sum(aucs) / len(aucs) if aucs else None,
        "auc_alone_best": max(aucs) if aucs else None,
        "auc_together": comparison.together.auc,
        "auc_pooled": comparison.pooled.auc,
        "auc_macro": comparison.auc_macro,
        "accuracy_together": comparison.together.accuracy,
        "r_squared_together": comparison.together.r_squared,
        "r_squared_pooled": comparison.pooled.r_squared,
        "mean_error_together": comparison.together.mean_error,
        "metrics_together": comparison.together.metrics,
        "metrics_pooled": comparison.pooled.metrics,
    }
