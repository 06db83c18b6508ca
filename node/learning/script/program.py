"""The functions of a script's program. Jobs and model files import this module, so its names must stay.

It must not import torch.
"""

import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final, NoReturn

import numpy as np
import safetensors.numpy

from node.base.messages import Message
from node.learning.adapter.results import with_loss
from node.learning.data.rows import PARTITION_VARIABLE
from node.learning.data.selection import Placeholders
from node.learning.program.errors import NoPredictionsError
from node.learning.program.loader import format_names
from node.learning.script import torchrun
from node.learning.script.devices import script_gpus, uses_cuda, why_no_ranks
from node.learning.script.environment import WRAPPED_VARIABLE, ScriptError, log_finding
from node.learning.script.export.report import SavedModel, why_no_predictions
from node.learning.script.export.state_dict import stored_state_dict
from node.learning.script.extra_rounds import probe_warnings, time_limit_warnings
from node.learning.script.layout import (
    FROZEN_FILE,
    LAYOUT_FILE,
    SCRIPT_FOLDER,
    VERSION_SETTING,
    WORKING_FILES_SETTING,
    Layout,
)
from node.learning.script.local_data import digest_of_data
from node.learning.script.private_jobs import require_same_privacy, round_terms
from node.learning.script.process import Introduction, ScriptProcess, link_files, metrics_in
from node.learning.script.ranks import NoProcessGroup, ScriptRanks
from node.learning.script.score_check import Scored, failure_warning, score_warnings
from node.learning.script.shards import parameter_of, rows_in, split_state
from node.learning.script.site import Launch, Site
from node.learning.script.sketches import require_same_frozen
from node.learning.script.state import State
from node.learning.spec.class_lists import CLASSES_FILE, class_difference, decode_classes
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.privacy import PRIVACY_SETTING
from node.learning.spec.recipe import THREADS_VARIABLE
from node.learning.spec.settings import DATA_OFFSET_SETTING
from node.learning.spec.shared_tables import SCRIPT_REMEDY, undeclared_tables
from node.learning.spec.site_arguments import with_choices
from node.learning.spec.time_limit import TIME_LIMIT_SETTING
from node.learning.spec.variables import EVALUATION_VARIABLE, ROUNDS_VARIABLE, SITE_ARGUMENTS_VARIABLE, WORKERS_VARIABLE
from node.learning.training.scores import NoScores, Score
from node.learning.training.tensor_file import gather_arrays, gather_raw, read_raw, view_arrays

Config = Mapping[str, Any]
_IDLE_ROUNDS: Final = 2
UNCHANGED: Final = Message.finding(
    "model-unchanged",
    "training changed no parameter of the model that lepton.rounds was given, so this member only dilutes the average. "
    "Check that its loader yields batches, that the optimizer has this model's parameters, and that the script doesn't "
    "reload earlier weights.",
)


site: Final = Site()
"""It is kept here, because Lepton may import the program again."""


class ScriptProgram:
    """Implements a program's functions with the script next to the entry module."""

    def __init__(self, entry: str) -> None:
        self._folder = Path(entry).with_name(SCRIPT_FOLDER)
        self.layout = Layout.decode(Path(entry).with_name(LAYOUT_FILE).read_text())

    def build_model(self, config: Config) -> State:
        """The averaged tensors as the script initialized them at drafting."""
        tensors = safetensors.numpy.load_file(config["files"][config[INITIAL_ARRAYS]])
        return {name: tensors[name] for name in (*self.layout.parameters, *self.layout.buffers)}

    def load_data(self, path: str, config: Config) -> Placeholders:
        """Run the script up to its loop, where it states its numbers of examples."""
        stop()
        site.idle_rounds = 0
        # The operator has allowed the program, but the settings and the extra files are the proposer's.
        if config["script"] not in [file.name for file in self._folder.glob("*.py") if not file.is_symlink()]:
            raise ScriptError(f"The setting `script` must name a Python file in the program's {SCRIPT_FOLDER}/.")
        files = {name: file for name, file in config["files"].items() if name != config["initial_arrays"]}
        links = self._working_files(config.get(WORKING_FILES_SETTING, ())) | files
        site.links = links
        link_files(links, Path.cwd())
        link_files(files, self._folder)
        environment = {**os.environ, "OMP_NUM_THREADS": os.environ.get(THREADS_VARIABLE, "1")}
        environment[WRAPPED_VARIABLE] = self.layout.wrapped_name
        environment |= site.sums.write_plan(self._folder.parent, self.layout, config, links)
        arguments = config.get("arguments", ())
        if not isinstance(arguments, list | tuple) or not all(isinstance(word, str) for word in arguments):
            raise ScriptError('The script\'s `arguments` must be a list of strings, such as ["--lr", "0.1"].')
        arguments = with_choices(arguments, os.environ.get(SITE_ARGUMENTS_VARIABLE, "").split())
        if config.get(torchrun.SETTING) == torchrun.REQUIRED:
            environment |= torchrun.rank_variables(0, 1)
        site.is_private = config.get(PRIVACY_SETTING) is not None
        _choose_ranks(config)
        environment |= script_gpus(_gpus_of_one_process())
        site.launch = (self._folder / config["script"], list(arguments), path, environment)
        try:
            facts = _with_fallback(self._process).introduction
        except ScriptError:
            if EVALUATION_VARIABLE not in os.environ or not site.sums.lacks_totals:
                raise
            # A member gets the model only after its approval. Without training examples, its own values may all be 0.
            print("lepton: the script failed with its own sums, so made-up totals are used to count its examples")
            site.sums.write_plan(self._folder.parent, self.layout, config, links, made_up=True)
            facts = self._process().introduction
        require_same_privacy(is_job_private=site.is_private, is_script_private=facts.is_private)
        site.end_with = facts.end_with
        site.keeps_modules = facts.keeps_modules
        site.untrained = tuple(facts.untrained)
        site.tables = tuple(facts.all_local_tables(self._sources()))
        site.data = digest_of_data(path) if site.tables else ""
        site.notes = (*self._table_findings(facts, config), *self._afresh_notes())
        site.class_difference = self._class_difference()
        site.sums.check_buffers(self._process(), self.layout, config)
        site.sums.check_parameters(self._process())
        # Without a count, the script still evaluates, but one example is too few to publish a metric.
        return Placeholders(facts.examples, max(1, facts.validation_examples) * facts.evaluates, 0)

    def train(self, model: State, config: Config, *, secret_seeds: bool = False) -> float | None:
        """Run one iteration of the script's loop, and write the result into `model`."""
        # Only a dry run has no model's round.
        is_trial = site.model_round is None
        request = {
            "do": "train",
            "round": config["round"],
            "data_offset": config.get(DATA_OFFSET_SETTING, 0),
            "model_round": site.model_round,
            "is_alone": _is_alone(),
            "allows_strays": VERSION_SETTING not in config,
            "is_trial": is_trial,
            "secret_seeds": secret_seeds,
            "private": round_terms(config, is_trial=is_trial),
        }
        if (limit := config.get(TIME_LIMIT_SETTING)) is not None and limit.steps_min is not None:
            request["time_limit"] = limit.model_dump()
        if (config["round"] > 1 or site.is_continued) and self.layout.excluded and not site.local:
            print("lepton: this member has not trained the excluded layers yet, so they have their initial values")
        reply, (state, site.local, site.kept) = self._call(request, model)
        own_warnings = site.sums.round_warnings(is_continued=site.is_continued)
        has_changed = self._receive(model, state, reply.get("shards", 0))
        site.idle_rounds = None if has_changed or site.idle_rounds is None else site.idle_rounds + 1
        if _never_trains():
            own_warnings.append(UNCHANGED)
        site.warnings = (*reply["warnings"], *own_warnings)
        if not is_trial:
            for warning in own_warnings:
                log_finding(warning)
        site.batchnorm_progress = reply["batchnorm_progress"]
        loss: float | None = reply["loss"]
        return loss

    def _receive(self, model: State, first: bytes, shards: int) -> bool:
        """Copy the trained tensors into `model`. Returns whether a parameter has changed."""
        pending = set(model)
        has_changed = False
        for file in chain([first], map(_get_shard, range(shards))):
            for piece, trained in view_arrays(file).items():
                name = parameter_of(piece)
                own = model[name] if name == piece else model[name][rows_in(piece)]
                has_changed = has_changed or (name in self.layout.parameters and not np.array_equal(own, trained))
                own[...] = trained
                pending.discard(name)
        if pending:
            raise ScriptError(f"The script did not return {format_names(sorted(pending))}. Draft the job again.")
        return has_changed

    def check_private(self) -> None:
        """Have a private script check its model, loss and optimizer on some examples."""
        self._process().call({"do": "check-private"})

    def evaluate(self, model: State, *, secret_seeds: bool = False) -> dict[str, Score]:
        """Have the script evaluate the model."""
        reply, _ = self._call({"do": "evaluate", "model_round": site.model_round, "secret_seeds": secret_seeds}, model)
        site.has_finite_outputs = reply["has_finite_outputs"]
        scores: dict[str, Score] = {**metrics_in(reply), **{name: tuple(ratio) for name, ratio in reply["ratios"]}}
        if not scores:
            raise NoScores
        return with_loss(scores)

    def finish(self, model: State | None) -> None:
        """End the script's loop with this model, or else the last one, and wait for the rest of the script."""
        _with_fallback(partial(self._finish, model))

    def _finish(self, model: State | None) -> None:
        self._call({"do": "finish", "best_round": site.best_round}, model)
        assert site.process is not None, "it has just replied"
        site.process.wait()

    def finish_and_check(self, model: State | None, metric: str | None) -> list[str]:
        """Like `finish`. Then test the script in a new process. Two at once might not fit in memory."""
        request = {"do": "finish", "best_round": site.best_round, "describes_state": True}
        trained = Scored.of(*self._call(request, model))
        assert site.process is not None, "it has just replied"
        site.process.wait()
        # With several members, their updates have already shown whether the script keeps the global model.
        probes = _is_alone() and not site.is_private and int(os.environ.get(ROUNDS_VARIABLE, "1")) > 1
        if not trained.metrics and not probes:
            return []
        local = read_raw(site.local) if site.local else {}
        # The excluded layers are stored and exported with the model.
        excluded = bytes(gather_raw({name: local[name] for name in self.layout.excluded if name in local}))
        request = {"do": "evaluate", "secret_seeds": True, "describes_state": True}
        try:
            with _new_process() as process:
                warnings = score_warnings(trained, metric, lambda: Scored.of(*self._send(process, request, excluded)))
                return [*warnings, *probe_warnings(process)] if probes else warnings
        except ScriptError as error:
            return [failure_warning(error)]

    def check_time_limit(self, steps_min: int) -> list[str]:
        """Test in a new process that the script survives a round that ends after this many steps."""

        def send(request: Config) -> None:
            with _new_process() as process:
                self._send(process, request, b"")

        return time_limit_warnings(send, site.first_round, steps_min)

    def state_dict(self, model: State) -> bytes | None:
        """Return the script's state dict as safetensors. None if only the running script knows all of it."""
        if site.process is not None:
            return self._call({"do": "state-dict"}, model)[1][0]
        return stored_state_dict(self.layout, model, site.local)

    def export_folder(self, model: State, public: list[bytes]) -> SavedModel:
        """Let the script save this model. `public` has the job's code and files."""
        # Imported here, because PyTorch must read the files that the script saves.
        from node.learning.script.export.run import export_files

        site.state = model
        return export_files(self._process(), partial(self._send, local=site.local), _new_process, public)

    def loss(self) -> NoReturn:
        """Lepton calls this if the job selects its best model by a loss that `evaluate` did not return."""
        raise ScriptError(
            "The script's `evaluate` must return exactly one metric with `loss` in its name. Otherwise, name "
            'another in [recipe] of the job file, such as metric = { name = "accuracy", direction = "maximize" }.'
        )

    def predict(self) -> NoReturn:
        """Only the script knows how to call its model."""
        raise NoPredictionsError(why_no_predictions("JOB"))

    def _working_files(self, names: Any) -> dict[str, str]:
        own = {path.relative_to(self._folder).as_posix(): str(path) for path in self._folder.rglob("*")}
        if not isinstance(names, list | tuple) or not all(isinstance(name, str) and name in own for name in names):
            raise ScriptError(f"`{WORKING_FILES_SETTING}` must be a list of files in the program's {SCRIPT_FOLDER}/.")
        return {name: own[name] for name in names}

    def _process(self) -> ScriptProcess | ScriptRanks:
        """The running script. It is started again if it has failed."""
        if site.process is None or not site.process.is_running:
            assert site.launch is not None, "the data is loaded first"
            stop()
            site.process = _start(site.launch)
            site.is_restored = False
            try:
                self._require_drafted_model(site.process)
            except ScriptError:
                stop()
                raise
        return site.process

    def _require_drafted_model(self, process: ScriptProcess | ScriptRanks) -> None:
        process.introduction.layout.require_same(self.layout, is_continued=site.is_continued)
        if process.introduction.layout.frozen != self.layout.frozen:
            file = self._folder.with_name(FROZEN_FILE)
            _, (own,) = process.call({"do": "frozen"})
            require_same_frozen(own, file.read_bytes() if file.is_file() else b"")

    def _table_findings(self, facts: Introduction, config: Config) -> list[str]:
        """The review shows only the tables that the proposer has declared."""
        if facts.is_private or EVALUATION_VARIABLE in os.environ:
            return []
        return undeclared_tables(facts.all_tables(self._sources()), config, SCRIPT_REMEDY)

    def _sources(self) -> dict[str, str]:
        return {str(file): file.read_text(errors="replace") for file in self._folder.rglob("*.py") if file.is_file()}

    def _class_difference(self) -> str:
        file = self._folder.with_name(CLASSES_FILE)
        if not file.is_file():
            return ""
        _, (own,) = self._process().call({"do": "classes"})
        return class_difference(decode_classes(own), decode_classes(file.read_bytes()))

    def _afresh_notes(self) -> list[str]:
        if not site.local or not site.is_continued:
            return []
        foreign = site.foreign_tables()
        reply, _ = self._process().call({"do": "reshaped"}, [site.local])
        causes = {
            "it was trained on other data, in which its rows may be other persons": list(foreign),
            "its shape differs from that in the earlier job": [name for name in reply["names"] if name not in foreign],
        }
        template = "{tensors} will start afresh at this member, because {cause}"
        notes: list[str] = []
        for cause, names in causes.items():
            if names:
                notes.append(
                    Message.finding("excluded-start-afresh", template, tensors=format_names(names), cause=cause)
                )
                print(f"lepton: {notes[-1]}")
        return notes

    def _call(self, request: Config, model: State | None) -> tuple[dict[str, Any], list[bytes]]:
        return _with_fallback(partial(self._call_once, request, model))

    def _call_once(self, request: Config, model: State | None) -> tuple[dict[str, Any], list[bytes]]:
        if model is not None:
            site.state = model
        job = {"first_round": site.first_round, "origin": site.origin, "is_continued": site.is_continued}
        facts = {"secret_seeds": False, "is_private": site.is_private, **job}
        tables = {"data": site.data, "afresh": list(site.foreign_tables())}
        process = self._process()
        if site.kept and not site.is_restored:
            process.call({"do": "restore", **job, **tables}, [site.kept])
        site.is_restored = True
        return self._send(process, {**facts, **tables, **request}, site.local)

    def _send(
        self, process: ScriptProcess | ScriptRanks, request: Config, local: bytes
    ) -> tuple[dict[str, Any], list[bytes]]:
        """Send a request with the current state."""
        # The private loop and `undo_quantization` compare the model with its whole base.
        if site.is_private or (request.get("is_alone") and not request["is_trial"]) or not site.state:
            return process.call(request, [gather_arrays(site.state), local])
        shards, rest = split_state(site.state, self.layout)
        for shard in shards:
            process.call({"do": "put-shard"}, [gather_arrays(shard)])
        return process.call(request, [gather_arrays(rest), local])


def _get_shard(index: int) -> bytes:
    assert site.process is not None, "it has just replied"
    return site.process.call({"do": "get-shard", "index": index})[1][0]


def _is_alone() -> bool:
    return os.environ.get(PARTITION_VARIABLE, "0/1") == "0/1"


def _never_trains() -> bool:
    """One idle round may be a warm-up from a rate of 0, and later ones may follow convergence."""
    job_rounds = int(os.environ.get(ROUNDS_VARIABLE, "1")) - site.first_round + 1
    return site.idle_rounds is not None and site.idle_rounds >= min(_IDLE_ROUNDS, job_rounds)


def _choose_ranks(config: Config) -> None:
    workers = int(os.environ.get(WORKERS_VARIABLE, "1"))
    if site.is_private:
        site.why_one_rank = "a private job adds its noise once in each step"
    elif config.get(torchrun.SETTING) in (torchrun.OPTIONAL, torchrun.REQUIRED, torchrun.CALLBACK):
        site.why_one_rank = why_no_ranks(workers) if workers > 1 else None
    else:
        site.why_one_rank = (
            "its draft does not mark the script for several ranks. The proposer must draft the job again, from a "
            "script that uses init_process_group, Accelerator(), LightningCallback or TrainerCallback"
        )
    site.ranks = workers if site.why_one_rank is None else 1
    site.falls_back = config.get(torchrun.SETTING) == torchrun.CALLBACK


def _gpus_of_one_process() -> int:
    # The Trainer and Lightning spread over every GPU that they see, which changes the batch size or starts processes.
    if site.falls_back or site.is_private:
        return 1
    return int(os.environ.get(WORKERS_VARIABLE, "1"))


def _with_fallback[T](action: Callable[[], T]) -> T:
    try:
        return action()
    except ScriptError as error:
        if site.ranks == 1 or not site.falls_back:
            raise
        _use_one_process(f"its ranks failed: {error}")
    return action()


def _use_one_process(reason: str) -> None:
    stop()
    site.ranks = 1
    site.why_one_rank = reason
    print(f"lepton: the script is started again in one process, because {reason}")


@contextmanager
def _new_process() -> Iterator[ScriptProcess | ScriptRanks]:
    """Run the script again, without output, in a folder that is deleted afterwards."""
    assert site.launch is not None, "the script has run"
    script, arguments, data, environment = site.launch
    with tempfile.TemporaryDirectory(prefix=".check-", dir=Path.cwd(), ignore_cleanup_errors=True) as folder:
        quiet = {**environment, **site.sums.write_quiet_plan(Path(folder), site.links), "PYTHONBREAKPOINT": "0"}
        process = _start((script, arguments, data, quiet))
        try:
            yield process
        finally:
            process.stop()


def _start(launch: Launch) -> ScriptProcess | ScriptRanks:
    return _start_ranks(launch) or ScriptProcess(*launch)


def _start_ranks(launch: Launch) -> ScriptRanks | None:
    """None if the script runs in one process."""
    if site.ranks == 1:
        return None
    script, arguments, data, environment = launch
    if not uses_cuda():
        # Otherwise Accelerate forms a process group only on GPUs.
        environment = {**environment, "ACCELERATE_USE_CPU": "true"}
    try:
        return ScriptRanks(site.ranks, script, arguments, data, environment | script_gpus(site.ranks))
    except NoProcessGroup as error:
        _use_one_process(str(error))
        return None


def stop() -> None:
    """Kill the script if it is running."""
    if site.process is not None:
        site.process.stop()
        site.process = None
