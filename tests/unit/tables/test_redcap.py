"""The rows of REDCap exports that jobs and studies read."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest

import lepton
from node.analytics.data.choices import NO_CHOICES
from node.analytics.data.drafting import draft_plan
from node.analytics.data.private_drafting import draft_private_plan
from node.analytics.data.reading import read_rows
from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import encode_plan
from node.analytics.worker.messages import Load, Table
from node.analytics.worker.process import Worker
from node.app.authoring.drafts.job import draft_from_rows
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.sandbox.data_digests import data_digest
from node.tables import TableError, file_source, find_person_column, open_rows, parse_read_as
from node.tables.redcap import key_columns
from node.tables.redcap_choices import count_by_choice, is_chosen

pytestmark = pytest.mark.tier("ci")

RAW = "nr,redcap_repeat_instrument,redcap_repeat_instance,age,ill,sbp"
LABELS = "Record ID,Repeat Instrument,Repeat Instance,age,ill,sbp"


def export(tmp_path, header=RAW, empty=""):
    """120 patients with three blood pressures each."""
    lines = [header]
    for person in range(1, 121):
        lines.append(f"{person},{empty},{empty},{20 + person % 50},{person % 2},{empty}")
        lines += [f"{person},bp,{at},{empty},{empty},{100 + person % 40 + at}" for at in (1, 2, 3)]
    (path := tmp_path / "export.csv").write_text("\n".join(lines) + "\n")
    return path


def read(path, *hints, for_analysis=True, is_cellwise=False):
    read_as = replace(parse_read_as(hints), is_cellwise=is_cellwise)
    rows = open_rows(file_source(path), for_analysis=for_analysis, read_as=read_as)
    columns = pa.Table.from_batches([batch.cells for batch in rows.batches]).to_pydict()
    assert {len(cells) for cells in columns.values()} == {rows.count}
    return columns, rows, {Message(note).code for note in rows.notes}


@pytest.mark.parametrize(("header", "empty"), [(RAW, ""), (LABELS, ""), (RAW, "NA")])
def test_repeating_forms_are_not_counted_as_patients(tmp_path, header, empty):
    path = export(tmp_path, header, empty)

    columns, rows, codes = read(path)

    assert columns["age"] == [str(20 + person % 50) for person in range(1, 121)]
    assert "redcap-forms-skipped" in codes
    assert "--read-as form=bp" in rows.unusable["sbp"]
    assert read(path, for_analysis=False)[1].count == read(path, "form=all")[1].count == 480


def test_a_chosen_form_gets_the_values_of_its_record(tmp_path):
    columns, _, codes = read(path := export(tmp_path), "form=BP")

    assert columns["age"] == [str(20 + person % 50) for person in range(1, 121) for _ in range(3)]
    assert columns["sbp"][:4] == ["102", "103", "104", "103"]
    assert codes == {"redcap-rows-chosen", "redcap-rows-repeat", "redcap-values-copied"}
    assert find_person_column(file_source(path), parse_read_as(["form=bp"])).name == "nr"
    assert find_person_column(file_source(path), any_name=True) is None
    with pytest.raises(TableError, match="no repeating form 'lab'; it has 'bp'"):
        read(path, "form=lab")


def test_a_private_study_copies_no_value_between_rows(tmp_path):
    columns, rows, _ = read(export(tmp_path), "form=bp", is_cellwise=True)

    assert columns["age"] == [None] * 360
    assert "lepton data convert" in rows.unusable["age"]


def private_review(path, plan):
    table = Table(path=str(path), sha256=data_digest(path), choices=NO_CHOICES, read_as=("form=bp",), owners=3)
    return Worker().handle(dict(Load(table=table, again=True)), [encode_plan(plan)])[0]


@pytest.mark.parametrize(("unit", "count"), [("nr", 120), (None, 360)])
def test_a_private_study_warns_that_n_counts_rows_only_without_a_unit(tmp_path, unit, count):
    path = export(tmp_path)

    draft = draft_private_plan(file_source(path), parse_read_as(["form=bp"]), epsilon=4, unit=unit)
    review = private_review(path, draft.plan)

    assert review.rows == count
    for notes in (draft.notes, review.notes):
        assert any("not persons" in note for note in notes) == (unit is None)


def test_a_private_draft_leaves_out_the_columns_that_its_approval_would_not_copy(tmp_path):
    source, read_as = file_source(path := export(tmp_path)), parse_read_as(["form=bp"])

    draft = draft_private_plan(source, read_as, epsilon=4, unit="nr", ranges=["age=18,100"])

    assert draft.plan.columns.keys() & {"age", "ill", "sbp"} == {"sbp"}
    assert all("lepton data convert" in draft.left_out[name] for name in ("age", "ill"))
    assert not any("copied" in note for note in draft.notes)
    assert not any("empty" in note or "missing" in note for note in private_review(path, draft.plan).notes)
    with pytest.raises(AnalyticsError, match=r"age cannot be the unit: .* lepton data convert"):
        draft_private_plan(source, read_as, epsilon=4, unit="age")


def test_an_event_gets_only_the_values_that_were_collected_once(tmp_path):
    lines = ["id,redcap_event_name,sex,weight,score", "1,start_arm_1,f,60,", "1,month_arm_1,,61,", "1,end_arm_1,,,7"]
    lines += ["2,start_arm_2,m,80,", "2,end_arm_1,,,9", "3,end_arm_1,,,8"]
    (path := tmp_path / "export.csv").write_text("\n".join(lines) + "\n")

    columns, rows, codes = read(path, "event=end_arm_1")

    assert (columns["sex"], columns["weight"], columns["score"]) == (["f", "m", None], [None] * 3, ["7", "9", "8"])
    assert list(rows.unusable) == ["weight"]
    assert "redcap-events" in read(path)[2] - codes


def test_an_earlier_approval_keeps_all_rows_with_a_warning(tmp_path):
    _, rows, codes = read(export(tmp_path), "layout=0.5")

    assert rows.count == 480
    assert "misread-as-approved" in codes


def test_another_table_with_event_names_is_not_a_redcap_export(tmp_path):
    (path := tmp_path / "log.csv").write_text("page,Event Name,n\na,click,1\na,view,2\n")

    assert read(path)[1].notes == ()
    with pytest.raises(TableError, match="no columns for REDCap's forms or events"):
        read(path, "event=click")


def test_the_first_of_reordered_columns_is_not_taken_for_the_record():
    assert key_columns(["weight", "sex", "redcap_event_name", "record_id"]).record == "record_id"
    assert key_columns(["weight", "sex", "redcap_event_name"]).record is None


def test_drafts_and_approvals_name_the_form_of_a_column(tmp_path):
    source = file_source(path := export(tmp_path))
    default, of_form = draft_plan(source), draft_plan(source, parse_read_as(["form=bp"]))

    assert read_rows(source, default.plan).frame.rows == draft_from_rows(path, "ill").rows == 120
    assert default.left_out["sbp"] == (
        "it belongs to another form or event in REDCap. To read the rows of its form, pass --read-as form=bp"
    )
    with pytest.raises(AnalyticsError, match="--read-as form=bp"):
        read_rows(source, of_form.plan)
    with pytest.raises(ExplainedError, match="--read-as form=bp"):
        draft_from_rows(path, "sbp")


@pytest.mark.parametrize(
    "hints",
    [(), ("form=BP",), ("form=labs",), ("form=all",), ("event=end",), ("form=bp", "event=start"), ("layout=0.5",)],
)
def test_removed_rows_are_counted_as_each_choice_reads_them(tmp_path, hints):
    lines = ["nr,redcap_event_name,redcap_repeat_instrument,redcap_repeat_instance,value"]
    for person in range(1, 7):
        lines += [f"{person},start,,,1", *[f"{person},start,bp,{at},1" for at in range(person % 3)]]
        lines += [f"{person},end,,,1", f"{person},end,bp,1,1"] * (person % 2)
        lines += [f"{person},end,labs,1,1"] * (person > 3)
    (path := tmp_path / "export.csv").write_text("\n".join(lines) + "\n")
    removed = np.array([number for number, line in enumerate(lines) if line[0] in "123"])

    counts = count_by_choice(file_source(path), removed, parse_read_as(()))

    ids = [id_ for id_ in read(path, *hints)[0]["nr"] if id_ in "123"]
    chosen = [(rows, records) for form, event, rows, records in counts if is_chosen(form, event, parse_read_as(hints))]
    assert chosen == ([(len(ids), len(set(ids)))] if ids else [])


def test_a_count_reads_no_column(tmp_path):
    assert "Rows used: 120" in str(lepton.local_stats(export(tmp_path)).count())
