"""Discarding a refused task's inputs."""

from node.app.tasks.new_inputs import NewInputs


def test_discard_keeps_inputs_that_another_task_stored_before_or_since(tmp_path):
    refused = NewInputs(tmp_path)
    NewInputs(tmp_path).keep(b"before")
    for content in (b"before", b"own", b"own", b"since"):
        refused.keep(content)
    NewInputs(tmp_path).keep(b"since")

    refused.discard()

    assert {path.read_bytes() for path in tmp_path.glob("tasks/inputs/*")} == {b"before", b"since"}
