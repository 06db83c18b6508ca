"""Every text of the dashboard has a translation."""

import ast
import json
import re
from collections import ChainMap, Counter
from pathlib import Path

import pytest

import node.web
from node.analytics.data.persons import person_notes, unit_notes
from node.api.oversight.audit_wording import AUDIT_TEXTS
from node.api.oversight.permit_titles import PERMIT_TITLES
from node.api.reviews import summary
from node.api.study import text as study_text
from node.app.authoring.drafts.privacy import unit_warning
from node.app.jobs import evaluation_text, protections, terms
from node.app.text.scores import METRIC_TITLES
from node.app.text.words import word
from node.base.findings import scripts
from node.base.findings.catalog import DECLARATIONS
from node.base.findings.declaration import Outcome
from node.base.messages import Message, recognize, without_label
from node.engine.training.activities import ACTIVITIES
from node.learning.evaluation.reports import RULE_TITLES
from node.ledger.contracts import schemas
from node.ledger.messages.endings import JOB_DEPARTURES, JOB_ENDINGS, UNEXPLAINED_LEAVE
from node.tables import PersonColumn, TableError, file_source, parse_read_as
from node.tables.joins import Choice, join, read_side
from node.web import charts, connection_failures, outcomes, query_forms, remedies, sign_in
from node.web.i18n import CATALOGUES, LANGUAGES, Translations, catalogue
from node.web.query_advice import ADVICE
from tests.tools import inbox_items
from tests.tools.message_templates import entry_of, fields_in, templates
from tests.unit.web.test_task_texts import REASONS

pytestmark = pytest.mark.tier("ci")

PLACE = Path(node.web.__file__).parent
TEXT_ARGUMENTS = {
    "Need": 0,
    "translate": 0,
    "InvalidArgument": 0,
    "PageData": 1,
    "notice": 2,
    "_notice": 2,
    "render": 2,
}
TRANSLATED = (
    *("api/oversight/permit_notes.py", "api/reviews/", "tables/xlsx/", "tables/redcap", "tables/sum_rows.py"),
    *("analytics/data/persons.py", "learning/data/persons.py"),
)
NOT_ON_PAGES = (
    *("cli/", "api/simulation/", "api/membership/refounding.py", "api/datasets/addition.py"),
    *("api/training/script_exports.py", "learning/backends/trained_export.py"),
    *("app/authoring/drafts/script", "app/authoring/drafts/variables.py"),
)
"""Only a terminal or a program gets the findings of these files, so they need no translation."""
RECOGNIZED = ACTIVITIES | JOB_ENDINGS | JOB_DEPARTURES
STORED = dict(ChainMap(AUDIT_TEXTS, *PERMIT_TITLES.values()))
"""The templates of texts in the journal and the audit trail."""
MESSAGE_SOURCES = (
    *(
        "engine/training/**/*.py",
        "engine/exchange/*.py",
        "learning/data/*.py",
    ),
    *("learning/training/*.py", "learning/worker/*.py", "core/averaging/**/*.py", "ledger/contracts/training/*.py"),
)


def english():
    """The texts in templates, page titles, notices and charts."""
    texts = {text for name, text in vars(protections).items() if name.isupper() and isinstance(text, str)}
    texts |= {text for name, text in vars(evaluation_text).items() if name.isupper() and isinstance(text, str)}
    texts |= {*protections.TOPICS.values(), connection_failures.UNKNOWN_FAILURE}
    texts |= {sentence for _, sentence in connection_failures.FAILURES} | {
        title for title, _ in charts.METRICS.values()
    }
    texts |= {*METRIC_TITLES.values(), *RULE_TITLES.values()}
    texts |= {*remedies.ENCODINGS.values(), *schemas.TYPES}
    texts |= {*remedies.FLAG_LABELS.values(), *remedies.FIELD_NAMES.values()}
    texts |= {*remedies.ACCEPTANCES.values(), *query_forms.TITLES.values(), *query_forms.FAMILY_NAMES.values()}
    fields = (*query_forms.FIELDS.values(), *query_forms.OWN_FIELDS.values())
    texts |= {text for field in fields for text in (field.label, field.blank) if text}
    texts |= {place.label for place in remedies.PLACES.values()}
    texts |= {*remedies.LABELS.values(), *summary.LABELS, *study_text.RISKS, study_text.WITHOUT_FORBIDDEN}
    texts |= {*study_text.EXACT_RISKS, study_text.WITHOUT_EXACT, study_text.PRIVATE_LIMITS, study_text.WITHOUT_PRIVATE}
    texts |= {*inbox_items.declared("text"), sign_in.NOT_SIGNED_IN, *outcomes.ABSENCES.values()}
    for path in PLACE.glob("templates/*.html"):
        texts |= {one or other for one, other in re.findall(r"""\b_\(\s*(?:"([^"]+)"|'([^']+)')""", path.read_text())}
    for path in (*PLACE.glob("*.py"), Path(terms.__file__)):
        for call in (one for one in ast.walk(ast.parse(path.read_text())) if isinstance(one, ast.Call)):
            at = TEXT_ARGUMENTS.get(ast.unparse(call.func).rpartition(".")[2], len(call.args))
            texts |= {argument.value for argument in call.args[at : at + 1] if isinstance(argument, ast.Constant)}
    return texts


@pytest.mark.parametrize("language", sorted(LANGUAGES.keys() - {"en"}))
def test_every_text_is_translated(language):
    assert english() - catalogue(language, "texts").keys() == set()


@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.parametrize("kind", ["texts", "messages"])
def test_only_one_file_translates_each_text(language, kind):
    files = CATALOGUES.glob(f"{language}/{kind}/*.json")
    keys = Counter(key for file in files for key, _ in json.loads(file.read_text("utf-8"), object_pairs_hook=list))

    assert [key for key, count in keys.items() if count > 1] == []


def test_the_recognized_messages_are_those_in_the_daemons_source():
    written = set()
    for path in (path for pattern in MESSAGE_SOURCES for path in PLACE.parent.glob(pattern)):
        if path.name == "activities.py":
            continue
        for one in ast.walk(ast.parse(path.read_text())):
            if isinstance(one, ast.JoinedStr):
                written.add("".join(part.value if isinstance(part, ast.Constant) else "{}" for part in one.values))
            elif isinstance(one, ast.Constant):
                written.add(one.value)

    assert [text for text in RECOGNIZED.values() if re.sub(r"{\w+}", "{}", text) not in written] == []


def test_translations_have_the_fields_of_their_codes():
    chinese = catalogue("zh", "messages")
    declared = [
        *(RECOGNIZED | REASONS | ADVICE | UNEXPLAINED_LEAVE | STORED).items(),
        *((one.code, one.text) for one in templates()),
    ]
    required = {
        *RECOGNIZED,
        *STORED,
        *(one.code for one in templates() if one.code and one.file.startswith(TRANSLATED)),
    }

    assert required <= chinese.keys() <= dict(declared).keys() | DECLARATIONS.keys()
    for code, text in declared:
        if code in chinese:
            assert fields_in(chinese[code]) <= fields_in(text), code


def test_every_finding_that_a_page_can_show_is_translated():
    findings = [one for one in templates() if one.code in DECLARATIONS]
    on_pages = [one for one in findings if not one.file.startswith(NOT_ON_PAGES)]
    without_template = DECLARATIONS.keys() - {one.code for one in findings}

    assert [(one.file, one.code) for one in on_pages if one.has_words and entry_of("zh", one) is None] == []
    assert without_template - catalogue("zh", "messages").keys() == set()


def test_a_message_is_translated_by_its_code_whatever_its_wording():
    chinese = Translations("zh")
    lost = Message.note("vote-log-lost", "reworded {height}{advice}", height=120, advice="; run lepton recover")

    assert chinese.message(recognize("epoch 2 of 10", ACTIVITIES)) == "第 2 个 epoch，共 10 个"  # noqa: RUF001
    assert "将从区块 120 起恢复投票; run lepton recover" in chinese.message(lost)
    assert "将在 3 天后过期" in chinese.message(Message.note("certificate-expiring", "{days}", days=3))
    assert "{0.x}" in chinese.message(recognize("receiving from {0.x}", ACTIVITIES))


def test_a_message_without_a_code_is_translated_by_its_template_but_its_values_are_not():
    message = Message.of("At your site, the script runs with {arguments}.", arguments="Cancel")

    chinese = Translations("zh").message(message)

    assert "site" not in chinese
    assert "Cancel" in chinese
    assert Translations("zh").message(Message(", ").join(["Cancel"])) == "Cancel"


@pytest.mark.parametrize(
    ("option", "english", "chinese"),
    [
        (Message.remedy("omit", "age"), "“Take part without column age”", "“不使用列 age 参与”"),
        (Message.remedy("data_set", "heart"), "“Data set: heart”", "“数据集: heart”"),
        (Message.option("--read-as sheet=NAME"), "“Format hints: sheet=NAME”", "“格式提示: sheet=NAME”"),
        (Message.option("--dataset NAME"), "“Data set”", "“数据集”"),
        (Message.option("--no-trim-cohorts"), "“no trim cohorts”", "“no trim cohorts”"),
    ],
)
def test_a_marked_option_is_shown_in_words(option, english, chinese):
    message = Message.error("new", "use {option}", option=option)

    assert Translations("en").message(message) == f"use {english}"
    assert Translations("zh").message(message) == f"use {chinese}"


def test_a_quoted_finding_is_translated_but_stops_nothing():
    finding = Message.finding("quotes-escaped", "reworded")
    quoted = Message.of("{cause}", cause=without_label(finding))

    assert "文本可能被误读" in Translations("zh").message(quoted)
    assert Message(quoted).findings == ()


def test_the_cause_of_a_held_job_is_translated():
    stopping = [one.code for one in scripts.DECLARED if one.outcome is Outcome.STOPS]
    held = [Message.finding(code, "{summary}", summary=word(DECLARATIONS[code].summary)) for code in stopping]

    assert [one for one in held if Translations("zh").message(without_label(one)).isascii()] == []


def test_one_of_a_codes_templates_is_found_whatever_quotes_its_values_need():
    finding = Message.finding("format-detected", "column {column!r} is read as {name!r}", column="it's", name="its")

    assert Translations("zh").message(finding) == "列“it's”被读作“its”"


def test_warnings_about_repeating_ids_keep_no_english_fragment():
    column = PersonColumn("mrn", 120, 480, 0)
    warnings = [*person_notes(column, 5), *person_notes(column, 5, is_exact=True), *unit_notes(column)]

    for warning in (*warnings, unit_warning(column)):
        chinese = Translations("zh").message(warning)
        assert "mrn 列的 480 行中只有 120 个" in chinese
        assert not re.search("column|persons|rows", chinese)


@pytest.mark.parametrize(
    ("labs", "choice"),
    [
        ("号,日,值\n1,1,5\n1,1,6\n", Choice("日", is_last=True)),
        ("号,日,值\n1,1,5\n1,1,6\n", Choice("日", is_last=False)),
        ("号,日\n1,1\n1,2\n", None),
        ("号,日\n1,1\n1,2\n", Choice("周", is_last=True)),
        ("号,周\n1,1\n", Choice("周", is_last=True)),
        ("号,周\n1,甲\n1,乙\n", Choice("周", is_last=True)),
        ("号,周\n1,\n1,\n2,3\n", Choice("周", is_last=True)),
    ],
)
def test_the_notes_and_errors_of_a_join_keep_no_english_word(tmp_path, labs, choice):
    sides = []
    for name, text in (("患者", "号,日\n1,1\n1,2\n"), ("检验", labs)):
        (tmp_path / "rows.csv").write_text(text, "utf-8")
        sides.append(read_side(file_source(tmp_path / "rows.csv"), name, "号", parse_read_as(())))

    try:
        messages = join(*sides, choice).notes
    except TableError as error:
        messages = [str(error)]

    assert messages
    assert re.findall("[A-Za-z]+", "".join(map(Translations("zh").message, messages))) == []


def test_an_offered_encoding_has_its_name():
    (control,) = remedies.controls_for(Message.of("{--read-as encoding=gb18030}"), "data.add")

    assert control.encoding == "gb18030"
    assert "简体中文" in Translations("zh")(control.label)


def test_plain_text_unknown_codes_and_incomplete_messages_stay_in_english():
    texts = ["something {new}", "column a: no values", Message.note("new", "new"), Message.note("column-empty", "cut")]

    assert [Translations("zh").message(text) for text in texts] == texts


@pytest.mark.parametrize(
    ("failure", "words"),
    [
        (
            "unavailable: failed to connect to all addresses; last error: UNKNOWN: ipv4:127.0.0.1:7400: Failed to "
            "connect to remote host: Connection refused",
            "was refused",
        ),
        ("cannot connect to proxy.dns.example:7400: Connection refused", "was refused"),
        ("cannot connect to east.example:7400: DNS lookup of east.example failed (no such name)", "resolved"),
        ("unavailable: last error: UNKNOWN: Ssl handshake failed: CERTIFICATE_VERIFY_FAILED", "TLS"),
        ("cannot connect to e:1: the proxy p:3128 does not allow CONNECT to e:1 (HTTP 403)", "proxy"),
        ("nothing arrived for 30 s", "not respond"),
        ("unavailable: Socket closed", "was closed"),
        ("unknown: call +1 555 0100 for support", "The connection failed."),
    ],
)
def test_a_connection_error_becomes_a_sentence(failure, words):
    assert words in connection_failures.connection_failure(failure)


def test_a_duration_has_its_two_largest_units():
    durations = [Translations("en").duration(ms) for ms in (250, 59_600, 61_000, 3_601_000, 90_061_000)]

    assert durations == ["0.25 s", "1 min", "1 min 1 s", "1 h", "1 d 1 h"]
    assert Translations("zh").duration(3_720_000) == "1 小时 2 分钟"
