"""A task's inputs are held against its terms on the ledger."""

from dataclasses import replace

import pytest

from node.base.types import Digest, OrgId
from node.engine.tasks.documents import DocumentError, Inputs
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose, Task

ID = Digest(bytes(32))


@pytest.mark.parametrize(
    ("change", "words"), [({"program": ID}, "program does not match the digest"), ({"items": 2}, "1 items")]
)
async def test_a_document_that_was_read_for_one_task_does_not_pass_under_other_terms(tmp_path, change, words):
    task_store, inputs = TaskStore(tmp_path), Inputs(name="p", source="not allowed", items=["a"])
    digests = map(bytes.fromhex, (inputs.program.digest, task_store.keep_input(inputs.model_dump_json().encode())))
    honest = Task(OrgId("ada"), Propose("p", *digests, 1, (), "", Amount(1, 1), 1, 1), 0)
    task_store.keep_received(ID, honest.terms.inputs.hex(), inputs.model_dump_json().encode())
    store = InputStore(OrgId("bob"), task_store, None, lambda _id: honest)
    assert await store.get(ID, honest) == inputs

    with pytest.raises(DocumentError, match=words):
        await store.get(ID, replace(honest, terms=replace(honest.terms, **change)))
