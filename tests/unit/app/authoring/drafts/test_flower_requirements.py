"""What a draft makes of a Flower app's dependencies."""

import pytest

from node.app.authoring.drafts.flower_requirements import advice_for_missing, requirements_for
from node.learning.flower.app import FlowerError


def drafted(dependencies, task, server=""):
    sources = {"demo/client.py": "from . import task", "demo/task.py": task, "demo/server.py": server}
    lines, changes = requirements_for(dependencies, sources, "demo.client:app")
    return lines[1:], " ".join(changes)


@pytest.mark.parametrize(
    ("declared", "relaxed"),
    [
        ("torch==2.8.0", "torch>=2.8.0"),
        ("torch==2.8.0+cpu", "torch>=2.8.0"),
        ("torch==2.8.*", "torch>=2.8"),
        ("torchvision==0.23.0", "torchvision>=0.23.0"),
        ("numpy>=1.26.0,<2", "numpy>=1.26.0"),
        ("opacus==v1.5.4", "opacus>=v1.5.4"),
        ("absent[extra] @ git+https://example.org/absent.git", "absent[extra]"),
    ],
)
def test_a_pin_that_cannot_be_met_is_relaxed(declared, relaxed):
    lines, changes = drafted(["flwr[simulation]>=1.28", declared], "import torch, torchvision, absent")

    assert lines == [relaxed]
    assert f"Relaxed the requirement {declared} to {relaxed}" in changes


@pytest.mark.parametrize("declared", ["torch>=2.8,<99", "torch==99.0", "absent==1.0", "absent; sys_platform == 'aix'"])
def test_a_requirement_that_can_be_met_is_kept(declared):
    assert drafted([declared], "import torch\nfrom absent.part import name") == ([declared], "")


def test_packages_that_the_client_does_not_import_are_dropped():
    lines, changes = drafted(["flwr-datasets[vision]", "absent==1", "rich", "numpy"], "import json", "import rich")

    assert lines == ["numpy"]
    assert "need not install flwr-datasets, absent, rich," in changes


def test_a_missing_package_is_kept_if_it_may_provide_an_import():
    assert drafted(["absent-learn", "flwr-datasets"], "import ablearn")[0] == ["absent-learn"]


@pytest.mark.parametrize(
    ("module", "advice"),
    [
        ("absent", "pip install absent -c "),
        ("ablearn", "pip install absent absent-learn -c "),
        ("flwr_datasets", "Remove that import"),
    ],
)
def test_a_missing_module_gets_a_fix_without_pins(module, advice):
    assert advice in advice_for_missing(module, ["torch==2.8.0", "flwr-datasets", "absent==1", "absent-learn"])


@pytest.mark.parametrize("dependencies", ["torch", ["torch 2"], [{}]])
def test_invalid_dependencies_are_explained(dependencies):
    with pytest.raises(FlowerError, match=r"pyproject\.toml"):
        drafted(dependencies, "")
