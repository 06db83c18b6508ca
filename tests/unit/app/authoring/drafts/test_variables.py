"""Naming the environment variables that a job will lack."""

import pytest

from node.app.authoring.drafts.variables import variable_notes


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        ('os.environ["SCALE"] == "1"', True),
        ("os.getenv('SCALE', 1)", True),
        ("scale: ${oc.decode:${oc.env:SCALE,1}}", True),
        ('os.path.expandvars("${SCALE}/rows")', True),
        ('os.environ["SCALE"] = "1"', False),
        ('SCALE = os.getenv("SCALE_THAT_IS_UNSET")', False),
        ('os.environ["PATH"], "_".join(words)', False),
    ],
)
def test_a_variable_is_named_without_its_value(text, is_named, monkeypatch):
    for name in ("SCALE", "_"):
        monkeypatch.setenv(name, "s3cret")

    notes = variable_notes([text])

    assert ["in a job: SCALE." in note and "s3cret" not in note for note in notes] == [True] * is_named
