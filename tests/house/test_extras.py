"""Advice on optional packages works after `pip install .`, and never fetches the unrelated project named `lepton`."""

import re
import shlex
import tomllib

import pytest
from packaging.requirements import Requirement

from node.base.extras import EXTRAS, install_extra
from tests.tools.manual import ROOT

DECLARED = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
CLIENT = tomllib.loads((ROOT / "clients/python/pyproject.toml").read_text())["project"]
DECLARED["tables"] = CLIENT["optional-dependencies"]["tables"]
SOURCES = [path for top in ("lepton", "node") for path in (ROOT / top).rglob("*") if path.suffix in (".py", ".html")]
PAGES = [
    ROOT / "README.md",
    *(
        path
        for top in ("deploy", "docs", "node")
        for path in (ROOT / top).rglob("*")
        if path.suffix in (".md", ".ipynb")
    ),
]
FROM_CHECKOUT = re.compile(r"""(?:install +['"]?|['"`])\.\[([^\]]+)\]""")


def packages_of(extra):
    for line in DECLARED[extra]:
        if (requirement := Requirement(line)).name == "lepton":
            yield from (package for other in requirement.extras for package in packages_of(other))
        else:
            yield line


@pytest.mark.parametrize("extra", EXTRAS)
def test_command_installs_the_packages_of_the_extra(extra):
    assert shlex.split(install_extra(extra)) == ["pip", "install", *packages_of(extra)]


def test_nothing_advises_an_extra_by_the_package_name():
    assert [path for path in (*SOURCES, *PAGES) if re.search(r"\blepton\[", path.read_text(), re.IGNORECASE)] == []


def test_messages_need_no_checkout():
    assert [path for path in SOURCES if FROM_CHECKOUT.search(path.read_text())] == []


def test_pages_name_only_declared_extras():
    named = {extra for page in PAGES for found in FROM_CHECKOUT.findall(page.read_text()) for extra in found.split(",")}

    assert named
    assert named <= DECLARED.keys()
