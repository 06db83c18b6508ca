"""The audit trail, permits and stops read in Chinese, and keep their English where it is stored."""

import pytest

from node.api.oversight.audit_entries import detail_rows, entry_of, subject_text
from node.api.oversight.permit_titles import described_title
from node.app.admin.audit_report import Record
from node.app.consent.kinds.registry import KINDS, METHODS
from node.core.permits import Kind
from node.web.i18n import Translations, catalogue

CHINESE = Translations("zh")


def test_every_declared_event_kind_and_stop_is_translated():
    events = {entry_of(Record(0, method.event, {}))["what"] for method in METHODS.values() if method.event}
    kinds = {kind.name.lower() for kind in Kind}
    notes = {text for kind in KINDS.values() for text in (kind.stop_note, kind.renewal_advice) if " " in text}

    assert (events | kinds | notes) - catalogue("zh", "texts").keys() == set()


@pytest.mark.parametrize(
    ("kind", "title", "chinese"),
    [
        ("grant", "any use for any purpose", "任何用途"),
        ("grant", "download, train for care for children", "care for children"),
        ("rule", "automatic grants by open, version 2", "由 open 第 2 版自动授权"),
        ("repeat", "repeats of the match of bank with insurer", "重复进行 bank 与 insurer 的匹配"),
        ("job", "privacy budget", "privacy budget"),
    ],
)
def test_a_title_keeps_its_text_and_only_leptons_words_are_translated(kind, title, chinese):
    assert described_title(title, kind) == title
    assert chinese in CHINESE.message(described_title(title, kind))


@pytest.mark.parametrize(
    ("fields", "subject"),
    [
        ({"motion": "suspend", "org": "west"}, "suspend west"),
        ({"motion": "upgrade", "org": None}, "upgrade"),
        ({"motion": "4f" * 32}, "4f4f4f4f"),
    ],
)
def test_a_vote_names_its_motion(fields, subject):
    assert entry_of(Record(0, "voted-for-motion", fields))["subject"] == subject


def test_an_entry_is_exported_in_english_and_shown_in_chinese():
    entry = entry_of(Record(0, "result-read", {"query": "a" * 64, "study": "b" * 64, "name": "Stop", "format": "csv"}))

    shown = CHINESE.message(subject_text(entry["fields"]))

    assert entry["subject"] == "query aaaaaaaa in study bbbbbbbb (Stop), as CSV"
    assert shown.startswith("研究 bbbbbbbb 中的 查询 aaaaaaaa (Stop)")


@pytest.mark.parametrize(
    ("fields", "english", "chinese"),
    [
        ({"what": "request 59aafa72"}, "request 59aafa72", "请求 59aafa72"),
        ({"stopped": ["study b8dc47c1 (job)"]}, "study b8dc47c1 (job)", "研究 b8dc47c1 (job)"),
        ({"filters": ["data: match", "org: m2"]}, "data: match, org: m2", "数据: match, 机构: m2"),
        ({"linkage": "a" * 64, "purpose": "match"}, "match", "匹配"),
        ({"study": "a" * 64, "purpose": "match"}, "match", "match"),
    ],
)
def test_only_leptons_words_in_a_detail_are_translated(fields, english, chinese):
    ((_, text),) = detail_rows(fields)

    assert (text, CHINESE.message(text)) == (english, chinese)
