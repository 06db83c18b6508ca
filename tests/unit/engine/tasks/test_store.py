"""The files of tasks."""

import json
import os
import shutil
import time
from pathlib import Path

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.engine.tasks.documents import Outcome, Results, read_results, write_results
from node.engine.tasks.items import attempts, conclude
from node.engine.tasks.store import KEPT_S, SWEEP_AGE_S, TaskStore
from node.ledger.contracts.tasks import RangeId

TASK = Digest(digest("task"))
VALUE = Results(items=[Outcome(seconds=1, value=5)])


def keep(task_store, start, org, *files):
    """Keep a range of one item, which wrote these files."""
    stage = task_store.new_stage()
    outcome = Outcome(seconds=1, value=5, files=dict.fromkeys(files, "0" * 64))
    for name in files:
        task_store.stage_file(stage, 0, name, org.encode())
    task_store.stage_results(stage, OrgId(org), read_results(write_results([outcome]), 1))
    task_store.keep_results(RangeId(TASK, start), OrgId(org), stage)


def runners_of(task_store):
    return [(ended.item, ended.runner) for ended in attempts(task_store, TASK)]


def files_of(task_store):
    conclude(task_store, TASK, task_store.new_stage(), stages_files=False)
    return {f"{path.parent.name}/{path.name}": path.read_text() for path in task_store.results(TASK).glob("files/*/*")}


def test_what_ended_tasks_left_is_deleted_after_a_while(tmp_path):
    task_store = TaskStore(tmp_path)
    old, needed, new = (task_store.keep_input(name) for name in (b"old", b"needed", b"new"))
    for place in (RangeId(TASK, 0), RangeId(TASK, 1)):
        task_store.keep_run(place, b"result", is_held=False)
    for path in [*tmp_path.glob("runs/*"), task_store.input(old), task_store.input(needed)]:
        os.utime(path, (0, path.stat().st_mtime - 2 * SWEEP_AGE_S))

    task_store.sweep({needed}, {RangeId(TASK, 1)})

    assert [task_store.input(one).exists() for one in (old, needed, new)] == [False, True, True]
    assert [task_store.run_result(RangeId(TASK, start)).exists() for start in (0, 1)] == [False, True]


def test_only_a_rejected_runners_results_are_dropped(tmp_path):
    task_store = TaskStore(tmp_path)
    for start, org in enumerate(("ada", "bob", "bob-2", "bob")):
        keep(task_store, start, org, "plot")

    task_store.keep_fault(TASK, OrgId("bob"), "wrong")

    assert task_store.ranges_of(TASK, OrgId("bob")) == [(1, 1), (3, 1)]
    assert runners_of(task_store) == [(0, "ada"), (2, "bob-2")]
    assert files_of(task_store) == {"0/plot": "ada", "2/plot": "bob-2"}


def test_a_held_result_leaves_when_it_is_released_and_not_when_it_is_withheld(tmp_path):
    task_store = TaskStore(tmp_path)
    given, kept = RangeId(TASK, 0), RangeId(TASK, 1)
    for place in (given, kept):
        task_store.keep_run(place, VALUE.model_dump_json().encode(), is_held=True)
    assert task_store.waiting() == [given, kept]

    task_store.release(given)
    task_store.withhold(kept)

    assert task_store.waiting() == []
    assert b'"value":5' in task_store.run_result(given).read_bytes()
    assert b"withheld" in task_store.run_result(kept).read_bytes()


def test_a_range_that_two_members_ran_counts_once(tmp_path):
    task_store = TaskStore(tmp_path)

    for org in ("ada", "bob"):
        keep(task_store, 0, org, f"{org}.txt")

    assert runners_of(task_store) == [(0, "ada")]
    assert files_of(task_store) == {"0/ada.txt": "ada"}


def test_a_rejected_runners_range_is_replaced_with_its_files(tmp_path):
    task_store = TaskStore(tmp_path)
    keep(task_store, 0, "ada", "ada.txt")
    task_store.keep_fault(TASK, OrgId("ada"), "wrong")

    keep(task_store, 0, "bob", "bob.txt")

    assert runners_of(task_store) == [(0, "bob")]
    assert files_of(task_store) == {"0/bob.txt": "bob"}


def test_results_that_an_earlier_release_stored_are_read(tmp_path):
    task_store = TaskStore(tmp_path)
    task_store.begin(TASK)
    (tmp_path / "results" / ".DS_Store").touch()
    stored = '{"items":[{"seconds":1.0,"value":5,"failure":null,"files":{}}],"runner":"bob"}'
    (task_store.results(TASK) / "0000003").write_text(stored)
    assert task_store.unfinished() == {TASK}
    end = {"state": "done", "items": {"all": 3, "done": 1}, "failures": [{}], "combining_failed": None}
    (task_store.results(TASK) / "result.json").write_text(json.dumps(end))

    assert [one[:3] for one in task_store.collected(TASK)] == [(3, "bob", VALUE.items)]
    assert task_store.end(TASK)["error"] == "1 of 3 items have no result; 1 of 3 items failed"


def test_a_result_that_an_earlier_release_held_is_released_without_its_running_time(tmp_path):
    task_store, held = TaskStore(tmp_path), RangeId(TASK, 0)
    task_store.keep_run(held, VALUE.model_dump_json().encode(), is_held=True)

    task_store.release(held)

    assert list(read_results(task_store.run_result(held).read_bytes(), 1)) == [Outcome(seconds=0, value=5)]


def test_a_stored_range_stays_readable_while_a_duplicate_arrives(tmp_path, monkeypatch):
    """The last verdict may end the task at any moment, and its results are then counted in another thread."""
    task_store, counts, rename = TaskStore(tmp_path), [], Path.rename
    keep(task_store, 0, "bob")

    def count_and_rename(source, target):
        counts.append(len(list(task_store.collected(TASK))))
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", count_and_rename)
    keep(task_store, 0, "cid")

    assert {*counts, len(list(task_store.collected(TASK)))} == {1}


def test_inputs_are_kept_for_a_retry_until_a_week_has_passed_or_the_results_are_deleted(tmp_path):
    task_store = TaskStore(tmp_path)
    recent, old, deleted = (Digest(digest(name)) for name in ("recent", "old", "deleted"))
    for task in (recent, old, deleted):
        task_store.mark_retryable(task, TASK)

    os.utime(task_store.results(old) / "retryable", (0, time.time() - KEPT_S - 1))
    shutil.rmtree(task_store.results(deleted))

    assert task_store.retryable() == {recent: TASK}
