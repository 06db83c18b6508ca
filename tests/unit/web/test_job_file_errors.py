"""A Chinese page explains an invalid job file in Chinese."""

from pathlib import Path

import pytest

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import JobFile
from node.web.i18n import Translations

JOB = {"name": "Late", "purpose": "tests", "rounds": 2, "recipe": {}}


@pytest.mark.parametrize(
    ("fields", "chinese"),
    [
        ({"rounds": 0}, "`rounds` 必须是 1 到 100000 之间的整数"),
        ({"round": 3}, "您是指 `rounds` 吗"),
        ({"participants": ["east"], "minimum": 2}, "`participants` 只列出了 1 个"),
    ],
)
def test_the_error_of_a_field_is_translated(fields, chinese):
    with pytest.raises(JobFileError) as error:
        JobFile.read(Path("job.toml"), JOB | fields)

    assert chinese in Translations("zh").message(str(error.value))
