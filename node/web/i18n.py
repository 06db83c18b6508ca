"""Dashboard translations. In `languages/`, a page's text is looked up by its English, and a message by its code."""

import json
import re
from collections.abc import Container, Iterable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Literal, TypeGuard

from starlette.requests import Request

from node.app.text.member_lists import some_of
from node.base.findings.acceptance import HOW_TO_ACCEPT
from node.base.messages import SEVERITIES, Message, Remedy, render
from node.web.remedies import Control

LANGUAGES = {"en": "English", "zh": "中文"}
COOKIE = "lepton-language"
CATALOGUES = Path(__file__).with_name("languages")
_DOUBLE_QUOTED = re.compile(r'"({\w+})"')
"""How `{name!r}` shows a value that has an apostrophe."""


class Translations:
    """Translates English text into one language."""

    def __init__(self, language: str) -> None:
        self.language = language
        self._texts = catalogue(language, "texts")
        self._templates = catalogue(language, "messages")

    def __call__(self, text: str, **facts: object) -> str:
        """Translate `text` and fill its placeholders from `facts`."""
        translated = self._texts.get(text, text)
        return translated.format_map(facts) if facts else translated

    def message(self, text: str, controls: Sequence[Control] = ()) -> str:
        """Translate a `Message` by its code, or else by its template. Plain text, such as a user's, stays as it is.

        A command-line option that the page offers as one of its `controls` is replaced by that control's label.
        """
        return render(text, partial(self._part, controls))

    def _part(self, controls: Sequence[Control], part: Message) -> str | None:
        if part.name == HOW_TO_ACCEPT and any(control.argument == "accept" for control in controls):
            return ""  # The checkboxes say it.
        remedy = part.as_remedy() if controls else None
        for control in controls if remedy else ():
            if remedy == Remedy(control.argument, control.text):
                label = self(control.label, column=control.column, value=control.value)
                return f"“{label.rstrip('.。')}”"
        if (template := self._translation_of(part)) is None:
            return None
        fields = {field.name: self.message(field, controls) for field in part.parts if _is_field(field)}
        try:
            return template.format_map(fields)
        except KeyError:
            return None  # The message was shortened, or another release stored it with other fields.

    def _translation_of(self, part: Message) -> str | None:
        if part.kind not in ("text", *SEVERITIES) or not part.name:
            return None
        if part.name in self._templates:
            return self._templates[part.name]
        # A sentence has no code, and some codes have several templates.
        template = "".join(map(_as_in_template, part.parts))
        return self._texts.get(template, self._texts.get(_DOUBLE_QUOTED.sub(r"'\1'", template)))

    def some_of(self, names: Iterable[str], first: Container[str] = ()) -> str:
        """A list of members, which is shortened if it is long."""
        return some_of(names, first, self("{names} and {count} more"))

    def duration(self, time_ms: int) -> str:
        """A duration in its two largest units."""
        if time_ms < 10_000:
            return self("{count} s", count=f"{round(time_ms / 1000, 2 if time_ms < 1000 else 1):g}")
        minutes, seconds = divmod(round(time_ms / 1000), 60)
        hours, minutes = divmod(minutes, 60)
        days, hours = divmod(hours, 24)
        parts = (("{count} d", days), ("{count} h", hours), ("{count} min", minutes), ("{count} s", seconds))
        first = next(at for at, (_, count) in enumerate(parts) if count)
        return " ".join(self(unit, count=count) for unit, count in parts[first : first + 2] if count)


def language_of(request: Request) -> str:
    """The language in the cookie, else the first supported one in `Accept-Language`, else English."""
    wanted = [request.cookies.get(COOKIE, "")]
    wanted += [tag.strip().partition(";")[0] for tag in request.headers.get("accept-language", "").split(",")]
    return next((code for tag in wanted if (code := tag[:2].lower()) in LANGUAGES), "en")


@cache
def catalogue(language: str, kind: Literal["texts", "messages"]) -> dict[str, str]:
    """A language's translations, from the files of all areas. English has only rewordings of a terminal's advice."""
    files = sorted(CATALOGUES.glob(f"{language}/{kind}/*.json"))
    return {key: text for file in files for key, text in json.loads(file.read_text("utf-8")).items()}


def _is_field(part: str) -> TypeGuard[Message]:
    return isinstance(part, Message) and part.kind == "field"


def _as_in_template(part: str) -> str:
    if _is_field(part):
        return f"{{{part.name}}}"
    if isinstance(part, Message) and part.kind == "label":
        return ""
    if isinstance(part, Message):
        return f"{{{part}}}"  # A command or an option.
    return part
