"""The faults that a page can have by itself."""

import re
from contextlib import contextmanager
from unittest.mock import patch

from node.app.operations.table import OPERATIONS, form_actions
from node.web.fields import EITHER
from node.web.i18n import Translations, catalogue

UNDEFINED = re.compile(
    r"""
    \bNone\b(?!\ (?:of|yet)\b) | \b[Uu]ndefined\b(?!\ [a-z]) | \{[a-z_][a-z_0-9\ -]*(?::[^}]*)?\}
    | [\[({]' | \bb' | <[\w.]+(?:\ object\ at|:\ \d+>) | \b[A-Z]\w+\(\w+=
    """,
    re.VERBOSE,
)
"""`None`, Jinja's undefined value, an unfilled placeholder, or the `repr` of a collection or an object."""
OPTION = re.compile(r"(?<![A-Za-z0-9-])--[a-z][a-z-]*")
_WORD = r"[A-Za-z]+(?:['\u2019-][A-Za-z]+)*"
ENGLISH = re.compile(rf"(?<![A-Za-z0-9_/.@=-]){_WORD}(?: {_WORD}){{2,}}(?![A-Za-z0-9_/@=-])")
COMMAND = re.compile(r"\blepton(?: [a-z][a-z-]*){1,2}")
"""An operator's command is the same in all languages."""
NAME = re.compile(r"\S*[\d/]\S*|.*[一-鿿].*|[^A-Za-z]*", re.DOTALL)
"""What needs no catalogue entry: a record's name, a text that is already Chinese, or one without words."""


def text_faults(document, language):
    """Yields the kind of each fault, and the text that has it."""
    for text in document.texts:
        if UNDEFINED.search(text.words):
            yield "undefined value", text.words
        if OPTION.search(text.words):
            yield "command-line option", text.words
        if language == "zh" and not text.may_be_english and ENGLISH.search(COMMAND.sub("", text.words)):
            yield "English", text.words
    values = [value for form in document.forms for value in form.hidden.values()]
    for value in (*document.links, *values):
        if re.search(r"(?:^|[/=#])None(?:$|[/&#])", value):
            yield "undefined value", value


def operation_of(form):
    """The operation that a form posts to; None for other forms."""
    return form.action.partition("?")[0].removeprefix("/do/") if form.action.startswith("/do/") else None


def form_faults(form, user):
    """Compares a form with its operation's row, without submitting it."""
    action = operation_of(form)
    if action is None:
        return
    if action not in form_actions():
        yield "undeclared action", action
        return
    if not user.may(action, is_assigned=True):
        yield "forbidden control", action
    declared = OPERATIONS[action].form_fields()
    arguments = {_argument(field) for field in form.fields} - {None}
    for name in sorted(arguments - {*declared.required, *declared.optional}):
        yield "undeclared field", f"{action}: {name}"
    for name in sorted(declared.required.keys() - arguments):
        yield "missing field", f"{action}: {name}"
    for name, needed in OPERATIONS[action].restricted_arguments().items():
        if name in arguments and not user.may(needed):
            yield "forbidden control", f"{action}: {name}"


@contextmanager
def untranslated_texts():
    """Yields a list, which gets each text that `_()` finds no Chinese for."""
    texts, translate = [], Translations.__call__

    def recording(translations, text, /, **facts):
        is_known = translations.language != "zh" or text in catalogue("zh", "texts")
        # A message has its entry by its code or its template.
        is_known = is_known or translations.message(text) != text
        if not is_known and not NAME.fullmatch(str(text)):
            texts.append(str(text))
        return translate(translations, text, **facts)

    with patch.object(Translations, "__call__", recording):
        yield texts


def _argument(field):
    """The argument that a field sets. None for the dashboard's own fields."""
    if field.name.startswith(EITHER):
        return field.value
    if field.name.startswith("_"):
        return None
    return re.split(r"[\[@]", field.name)[0]
