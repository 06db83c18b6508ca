"""The catalogues' entries fit the source, and advise nothing that needs a terminal."""

import re
from string import Formatter

import pytest

from node.ledger.messages import MESSAGES
from node.ledger.messages.unchanged import UNCHANGED
from node.web.i18n import LANGUAGES, catalogue
from tests.tools.message_templates import SOURCE, entry_of, fields_in, key_of, templates

pytestmark = pytest.mark.tier("ci")

OPTION = re.compile(r"(?<![\w-])--[a-z]")
SERVER_COMMANDS = (
    *("backup", "chain", "doctor", "keys", "privacy", "recover", "run", "user", "web"),
    *("network join", "network replace", "network upgrade", "data convert", "data verify", "study amend"),
    *("study new", "verify"),
)
"""The dashboard has nothing in their place, so a page may name them."""
COMMAND = re.compile(rf"(?<![\w./])lepton (?!{'|'.join(SERVER_COMMANDS)})[a-z]")
WITHOUT_FORMS = ("replicas", "schemas")
"""No page calls these contracts."""
SENTENCE = re.compile(r"(\S+ ){3}.*[.?}]")
"""Any other key may be a state, a count or a label that the source puts together."""


def entries(language):
    return [*catalogue(language, "messages").items(), *catalogue(language, "texts").items()]


def placeholders(text):
    return {name for _, name, _, _ in Formatter().parse(text) if name is not None}


def refusals():
    texts = [*UNCHANGED]
    for contract in MESSAGES.keys() - WITHOUT_FORMS:
        texts += [text for reworded in MESSAGES[contract].values() for text in reworded.values()]
    return texts


def needs_terminal(text):
    is_for_operator = "operator can" in text or "运维人员" in text
    return bool(OPTION.search(text) or (COMMAND.search(text) and not is_for_operator))


@pytest.mark.parametrize("language", LANGUAGES)
def test_no_entry_names_an_option_or_a_command_that_has_a_page(language):
    assert [key for key, text in entries(language) if needs_terminal(text)] == []


@pytest.mark.parametrize("language", LANGUAGES)
def test_an_entry_has_only_fields_of_its_template(language):
    by_code = catalogue(language, "messages")
    pairs = [*catalogue(language, "texts").items()]
    pairs += [(one.text, by_code[one.code]) for one in templates() if one.code in by_code]

    assert [entry for template, entry in pairs if not placeholders(entry) <= fields_in(template)] == []


def test_a_translated_message_that_advises_a_command_is_reworded_in_english_too():
    translated = [one for one in templates() if entry_of("zh", one) is not None]
    lacking = [one.code or one.key for one in translated if needs_terminal(one.text) and entry_of("en", one) is None]

    assert lacking == []


def test_english_rewords_only_what_is_translated():
    assert dict(entries("en")).keys() - dict(entries("zh")).keys() == set()


def test_the_ledgers_refusals_are_translated_and_need_no_terminal():
    english = catalogue("en", "texts")

    assert [text for text in refusals() if text not in catalogue("zh", "texts")] == []
    assert [text for text in refusals() if needs_terminal(english.get(text, text))] == []


def test_every_translated_sentence_is_in_the_source():
    source = "\n".join(path.read_text() for pattern in ("*.py", "*.html") for path in SOURCE.rglob(pattern))
    # Join the literals that continue on the next line.
    source = key_of(re.sub(r"""["']\n\s*f?["']""", "", source)).replace('\\"', '"').replace("\\n", "\n")
    source = re.sub(r"{\w+\.(\w+)}", r"{\1}", source).lower()
    literals = set(re.findall('"([^"\n]*)"', source))
    # What precedes a colon may be a constant.
    sentences = [key.lower().rpartition(": ")[2] for key in catalogue("zh", "texts") if SENTENCE.match(key)]

    assert [key for key in sentences if key not in literals and key not in source] == []


def test_chinese_has_one_word_for_the_vault():
    assert [key for key, text in entries("zh") if "保险库" in str(text)] == []
