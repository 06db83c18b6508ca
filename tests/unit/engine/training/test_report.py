"""What a member's status and log keep of the warnings about its updates."""

from node.base.ml.precision import TensorPrecision, precision_notes
from node.engine.training.report import Report

JOB = bytes(32)


def test_clipping_is_logged_once_and_outlasts_other_warnings():
    first, second = (precision_notes([TensorPrecision("weight", 1, 1, 0, peak)], 4) for peak in (5, 6))
    log = []
    report = Report(log.append)
    report.begin(JOB)

    for warnings in (["early"], first, second, ["late"]):
        report.on_warnings(JOB, warnings)

    assert log == ["early", *first]
    assert report.warnings == (*second, "late")
