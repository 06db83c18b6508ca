"""The names of a script's classes: where they are found, which a draft publishes, and when a member's differ."""

import gc
import sys
from types import SimpleNamespace

import pytest
from torch import nn
from torch.utils.data import Dataset

from node.app.authoring.drafts.script_classes import lacking_class_findings, output_classes, private_class_findings
from node.base.findings.acceptance import unaccepted
from node.base.messages import Message
from node.learning.script.carried_classes import carried_classes
from node.learning.script.layout import Layout
from node.learning.script.process import Introduction
from node.learning.spec.class_lists import as_stopping, class_difference, class_findings

pytestmark = pytest.mark.tier("ci")

PETS = ["cat", "dog", "hen"]


class Folder(Dataset):
    def __init__(self, names, target_transform=None):
        self.class_to_idx = {name: index for index, name in enumerate(names)}
        self.target_transform = target_transform


class ClassLabel(SimpleNamespace):
    pass


def test_names_are_found_in_the_model_and_in_any_data_set(monkeypatch):
    monkeypatch.setitem(sys.modules, "datasets.features.features", SimpleNamespace(ClassLabel=ClassLabel))
    model = nn.Sequential(nn.Linear(1, 2), nn.Linear(2, 2))
    model[0].config = SimpleNamespace(id2label={"1": "yes", "0": "no"})
    model[1].config = SimpleNamespace(id2label={0: "LABEL_0", 1: "LABEL_1"})
    gc.collect()
    earlier = carried_classes(nn.Module())

    _alive = [Folder(PETS), Folder(["renumbered", "later"], target_transform=abs), ClassLabel(names=["neg", "pos"])]

    assert [names for names in carried_classes(model) if names not in earlier] == [PETS, ["neg", "pos"], ["no", "yes"]]


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        (["Cat", "Dog", "Hen"], ""),
        (["cat", "dog"], ""),
        (["day", "night"], ""),
        (["cat", "hen"], "class 1 is `hen` here, but `dog` in the proposal"),
        (["dog", "hen", "rat"], "class 0 is `dog` here, but `cat` in the proposal"),
        (["1", "2", "3"], "class 0 is `1` here, but `cat` in the proposal"),
        ([*PETS, "rat"], "class 3 is `rat` here, but the proposal has only 3 classes"),
    ],
)
def test_classes_differ_if_an_index_has_another_meaning(own, expected):
    assert class_difference([own], [PETS]) == expected


@pytest.mark.parametrize(
    ("shapes", "is_published"),
    [
        ({"head.bias": "float32[3]"}, True),
        ({"body.weight": "float32[8, 3]", "scale": "float32[]"}, False),
        ({"table.weight": "float32[3, 8]"}, False),
    ],
)
def test_a_draft_publishes_only_names_that_fit_an_averaged_output(shapes, is_published):
    layout = Layout(shapes, {}, {}, [], [], None, is_complete=True)
    facts = Introduction(10, 0, 1, evaluates=False, layout=layout, tables=["table.weight"])

    assert output_classes([PETS], facts) == [PETS] * is_published


@pytest.mark.parametrize(("outputs", "stops"), [(3, False), (4, True), (784, False)])
def test_a_draft_stops_if_its_data_lacks_a_class(outputs, stops):
    shapes = {"body.weight": "float32[5, 9]", "head.weight": f"float32[{outputs}, 5]"}
    facts = Introduction(10, 0, 1, evaluates=False, layout=Layout(shapes, {}, {}, [], [], None, is_complete=True))

    assert [note.code for note in lacking_class_findings([PETS], facts)] == ["classes-lacking"] * stops


def test_a_private_draft_stops_for_names_that_are_not_in_its_code():
    (finding,) = private_class_findings([PETS], ["NAMES = ['cat', 'dog']  # then"])

    assert Message(finding).fields["names"] == "hen"
    assert private_class_findings([PETS], ["NAMES = ['cat', 'dog']", "--other=hen"]) == []


def test_a_private_approval_only_tells_the_owner_but_its_simulation_stops():
    notes = class_findings("class 0 is `dog` here", may_stop=False)

    assert unaccepted(notes, ()) == []
    assert [note.code for note in unaccepted(map(as_stopping, notes), ())] == ["label-names-differ"]
