"""A linkage treats all rows of a REDCap record as one person's, although only one of them has the id."""

import csv

import pytest
from pyarrow import parquet

from node.analytics.linkage.errors import LinkageError
from node.analytics.linkage.ids import read_ids
from node.analytics.linkage.messages import IdTable
from node.analytics.linkage.outputs import write_deduplicated, write_matched
from node.app.daemon.linkages.options import parse_options
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts.linkages import IdField, IdKind, Purpose, Terms
from node.tables import file_source, parse_read_as

EVENTS = "record_id,redcap_event_name,nid,v\n1,base_arm_1,a,1\n1,fu_arm_1,,2\n2,base_arm_1,,3\n2,fu_arm_1,b,4\n"
FORMS = "study_no,redcap_repeat_instrument,redcap_repeat_instance,nid,v\n1,,,a,1\n1,bp,1,,2\n2,bp,1,NA,3\n2,,,b,4\n"
LABELS = "Record ID,Repeat Instrument,Repeat Instance,nid,v\n1,,,a,1\n1,Visit,1,,2\n2,,,b,3\n2,Visit,1,,4\n"


@pytest.fixture
def ids_of(tmp_path):
    def ids_of(text: str, *columns: str) -> list[str | None]:
        (path := tmp_path / "export.csv").write_text(text)
        columns = columns or ("nid",)
        return read_ids(file_source(path), columns, [IdKind.TEXT] * len(columns)).by_row

    return ids_of


@pytest.mark.parametrize("text", [EVENTS, FORMS, LABELS], ids=["events", "forms", "labels"])
def test_all_rows_of_a_shared_record_are_removed_or_matched(tmp_path, ids_of, text):
    positions = [at for at, id_ in enumerate(ids_of(text)) if id_ == "a"]
    path = str(tmp_path / "export.csv")
    table = IdTable(path=path, sha256="", columns=("nid",), kinds=(IdKind.TEXT,), kept_columns=("v",))

    write_deduplicated(table, positions, tmp_path / "others")
    write_matched(table, positions, bytes(16 * len(positions)), bytes(32), tmp_path / "matched")

    assert [row["v"] for row in csv.DictReader((tmp_path / "others").read_text().splitlines())] == ["3", "4"]
    assert sorted(parquet.read_table(tmp_path / "matched")["v"].to_pylist()) == [1, 2]


def test_only_rows_of_the_same_record_get_its_id(ids_of):
    others = "3,fu_arm_1,,5\n,base_arm_1,c,6\n,fu_arm_1,,7\nNA,base_arm_1,d,8\nNA,fu_arm_1,,9\n01,fu_arm_1,,10\n"

    assert ids_of(EVENTS + others) == ["a", "a", "b", "b", None, "c", None, "d", None, None]
    assert ids_of(EVENTS.replace("redcap_event_name", "visit")) == ["a", None, None, "b"]


def test_a_chosen_event_gets_the_ids_of_other_events(tmp_path):
    (path := tmp_path / "export.csv").write_text(EVENTS)

    ids = read_ids(file_source(path), ["nid"], [IdKind.TEXT], parse_read_as(["event=fu_arm_1"]))

    assert (ids.by_row, list(ids.numbers), ids.summary.missing) == (["a", "b"], [2, 4], 0)


def test_the_record_id_can_be_part_of_the_id(ids_of):
    assert ids_of(EVENTS, "Record ID", "nid") == ['["1","a"]'] * 2 + ['["2","b"]'] * 2


def test_the_parts_of_an_id_can_be_in_different_rows(tmp_path, ids_of):
    text = "record_id,redcap_event_name,nid,born\n1,base,a,\n1,fu,,x\n2,base,b,y\n2,fu,b,\n3,base,c,\n3,fu,,\n"

    assert ids_of(text, "nid", "born") == ['["a","x"]'] * 2 + ['["b","y"]'] * 2 + [None] * 2
    chosen = read_ids(
        file_source(tmp_path / "export.csv"), ["nid", "born"], [IdKind.TEXT] * 2, parse_read_as(["event=fu"])
    )
    assert chosen.by_row == ['["a","x"]', '["b","y"]', None]
    with pytest.raises(LinkageError, match="row 4 has no id, and its REDCap record has several"):
        ids_of(text.replace("2,fu,b,", "2,fu,d,"), "nid", "born")


@pytest.mark.parametrize("hint", ["form=bp", "form=all", "event=fu_arm_1"])
def test_only_the_member_that_deduplicates_cannot_choose_a_form_or_event(hint):
    def parse(org, purpose, name):
        terms = Terms("a", "b", purpose, (IdField("nid", IdKind.TEXT),))
        given = {"data_set": f"{org}/rows", "id_columns": ["nid"], "ids_max": 9, "name": name, "read_as": [hint]}
        return parse_options(org, terms, given).read_as

    with pytest.raises(OperatorRefusal, match="remove --read-as form= and event="):
        parse("a", Purpose.DEDUPLICATE, "others")
    assert parse("b", Purpose.DEDUPLICATE, "") == parse("a", Purpose.MATCH, "matched") == (hint,)


def test_a_row_whose_person_is_unclear_is_refused(ids_of):
    with pytest.raises(LinkageError, match="row 2 has no id, and its REDCap record has several"):
        ids_of(EVENTS + "1,end_arm_1,c,5\n")
    with pytest.raises(LinkageError, match="name its column record_id"):
        ids_of("v,nid,redcap_event_name\n1,a,base_arm_1\n2,,fu_arm_1\n")
