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
from node.web.remedies import FIELD_NAMES, Control, control_of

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
        """Translate `text` and fill its placeholders from `facts`. A `Message` among them is translated too."""
        if not facts and text not in self._texts:
            return self.message(text)
        translated = self._texts.get(text, text)
        shown = {name: self.message(fact) if isinstance(fact, Message) else fact for name, fact in facts.items()}
        return translated.format_map(shown) if facts else translated

    def message(self, text: str, controls: Sequence[Control] = ()) -> str:
        """Translate a `Message` by its code, or else by its template. Plain text, such as a user's, stays as it is.

        A marked command-line option is never shown. It becomes the label of its control, or the name of its field.
        `controls` are those that the page offers beside the message.
        """
        return render(text, partial(self._part, controls))

    def _part(self, controls: Sequence[Control], part: Message) -> str | None:
        if part.name == HOW_TO_ACCEPT and any(control.argument == "accept" for control in controls):
            return ""  # The checkboxes say it.
        if (remedy := part.as_remedy()) is not None:
            return self._option(part, remedy, controls)
        if (template := self._translation_of(part)) is None:
            return None
        fields = {field.name: self.message(field, controls) for field in part.parts if _is_field(field)}
        try:
            return template.format_map(fields)
        except KeyError:
            return None  # The message was shortened, or another release stored it with other fields.

    def _option(self, text: str, remedy: Remedy, controls: Sequence[Control]) -> str:
        offered = (control for control in controls if remedy == Remedy(control.argument, control.text))
        if (control := next(offered, None) or control_of(remedy)) is not None:
            label = self(control.label, column=control.column, value=control.value)
            return f"“{label.rstrip('.。')}”"
        flag, _, placeholder = text.partition(" ")
        name = self(FIELD_NAMES.get(remedy.argument, flag.removeprefix("--").replace("-", " ")))
        if remedy.value is not None:
            return f"“{name}: {remedy.value}”"
        # A placeholder such as `sheet=NAME` shows the form of the value, unlike a bare `NAME`.
        return f"“{name}: {placeholder}”" if "=" in placeholder else f"“{name}”"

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
    if isinstance(part, Message) and part.kind == "command":
        return f"{{lepton {part.name}}}"
    if isinstance(part, Message):
        return f"{{{part}}}"  # An option.
    return part
