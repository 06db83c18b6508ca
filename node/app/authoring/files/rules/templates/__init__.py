"""Templates for contract files, complete with example cases."""

import re
from collections.abc import Mapping
from importlib import resources

from node.base.toml_text import setting

TEMPLATES: Mapping[str, str] = {
    "by-requester": "named organisations",
    "purpose-limits": "any member, for named purposes and operations",
    "embargo": "named partners, after a date",
    "at-most-k-uses": "any member, a limited number of times",
    "by-agreement": "parties to an agreement in force that covers the purpose",
}
"""Each template's name, and who it grants access to."""


def template_text(template: str, *, name: str | None = None, data: str | None = None) -> str:
    """The text of a template from `TEMPLATES`, with `name` and `data` filled in if given."""
    text = resources.files(__package__).joinpath(f"{template}.toml").read_text("utf-8")
    if name is not None:
        text = re.sub(r'(?m)^name = ".*"$', lambda _: setting("name", name), text, count=1)
    if data is not None:
        text = re.sub(r"(?m)^data = \[.*\]", lambda _: setting("data", [data]), text, count=1)
    return text
