"""`keep_until` in files and on the ledger."""

import tomllib

import pytest

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import JobFile, read_job_file
from node.app.authoring.files.studyfile import StudyFileError, read_study_file, study_text
from node.app.text.keep_until import last_day
from node.app.text.timestamps import DAY_MS
from node.base.codec import decode, encode
from node.ledger.contracts import studies, training
from node.ledger.contracts.about import About
from node.ledger.contracts.contract import BAD_PAYLOAD, Rejected
from node.ledger.contracts.training.options import NamedTerm
from node.testing.contract_bench import ContractBench
from tests.tools.coded_rows import LOGISTIC, job_of

ORGS = ("ada", "bob")
JOB = training.JobTerms("job", "tests", ORGS, 3, 2, b"{}")
STUDY = studies.StudyTerms("a", "b", ORGS, ORGS, (), 1, 2 * DAY_MS, b"{}")
STUDY_FILE = 'name = "a"\npurpose = "b"\nexpires = 2099-01-01\nkeep_until = {}\n[columns.age]\n'


def job_call(until_ms):
    options = training.JobOptions(about=About(keep_until_ms=until_ms))
    return "propose-job", training.ProposeJob(JOB, training.named_terms(options))


def study_calls(until_ms):
    about = About(keep_until_ms=until_ms)
    yield "propose-described", studies.DescribedTerms(STUDY, about)
    yield "propose-private", studies.PrivateTerms(STUDY, studies.PrivacyLimit(1_000, None), about)


def rejection(contract, protocol, call):
    with pytest.raises(Rejected) as raised:
        ContractBench(contract, ORGS, protocol=protocol).call("ada", *call)
    return raised.value.code, raised.value.reason


def test_a_record_without_a_date_keeps_its_encoding():
    texts = f"{0:08x}{1:08x}61{0:08x}{0:08x}"
    dated = About(contact="a", keep_until_ms=DAY_MS)

    assert encode(About(contact="a")).hex() == texts
    assert encode(dated).hex() == f"ff{DAY_MS:016x}{texts}"
    assert decode(About, encode(dated)) == dated


def test_protocol_4_gives_the_receipts_of_a_release_that_cannot_decode_the_date():
    undecodable = "propose-job", training.ProposeJob(JOB, (NamedTerm("about", b"\x01\xff"),))

    assert rejection(training.TRAINING, 4, job_call(DAY_MS)) == rejection(training.TRAINING, 4, undecodable)
    for call in study_calls(2 * DAY_MS):
        assert rejection(studies.STUDIES, 4, call) == ("bad-payload", BAD_PAYLOAD)


@pytest.mark.parametrize(
    ("until_ms", "why"), [(0, "has passed"), (3 * DAY_MS + 1, "end of a day"), (DAY_MS << 30, "year")]
)
def test_the_ledger_refuses_an_invalid_date(until_ms, why):
    assert why in rejection(training.TRAINING, 5, job_call(until_ms))[1]
    for call in study_calls(until_ms):
        assert why in rejection(studies.STUDIES, 5, call)[1]


def test_a_study_is_kept_at_least_until_it_expires():
    for early, on_time in zip(study_calls(DAY_MS), study_calls(2 * DAY_MS), strict=True):
        bench = ContractBench(studies.STUDIES, ORGS)
        id_, _ = bench.call("ada", *on_time)

        assert last_day(studies.study(bench.view, id_).about) == "1970-01-02"
        assert "before the study's `expires`" in rejection(studies.STUDIES, 5, early)[1]


@pytest.mark.parametrize("date", ["2099-12-31", '"2099-12-31"', "9999-12-31"])
def test_both_files_take_a_date_with_or_without_quotes(tmp_path, date):
    (job := tmp_path / "job.toml").write_text(f'name = "a"\npurpose = "b"\nrounds = 1\nkeep_until = {date}\n[recipe]')
    (file := tmp_path / "study.toml").write_text(STUDY_FILE.format(date))
    study = read_study_file(file)
    file.write_text(study_text(study))
    document = job_of(LOGISTIC, keep_until=read_job_file(job)["keep_until"])

    assert last_day(JobFile.read(job, document).check(job).options.about) == date.strip('"')
    assert last_day(study.about.terms(study.keep_until)) == date.strip('"')
    assert read_study_file(file) == study


@pytest.mark.parametrize("date", ['"soon"', "2099", "true", "2099-12-31T10:00:00", '"31.12.2099"'])
def test_both_files_explain_anything_else(tmp_path, date):
    (file := tmp_path / "study.toml").write_text(STUDY_FILE.format(date))

    with pytest.raises(StudyFileError, match="`keep_until` must be a date"):
        read_study_file(file)
    with pytest.raises(JobFileError, match="`keep_until` must be a date"):
        JobFile.read(file, job_of(LOGISTIC, **tomllib.loads(f"keep_until = {date}")))
