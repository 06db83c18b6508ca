"""Dashboard translations. The English text is the lookup key in the catalogues in `languages/`."""

import json
from functools import cache
from pathlib import Path

from starlette.requests import Request

LANGUAGES = {"en": "English", "zh": "中文"}
COOKIE = "lepton-language"


class Translations:
    """Translates English text into one language."""

    def __init__(self, language: str) -> None:
        self.language = language
        self._texts = _catalogue(language)

    def __call__(self, text: str, **facts: object) -> str:
        """Translate `text` and fill its placeholders from `facts`."""
        translated = self._texts.get(text, text)
        return translated.format_map(facts) if facts else translated


def language_of(request: Request) -> str:
    """The language in the cookie, else the first supported one in `Accept-Language`, else English."""
    wanted = [request.cookies.get(COOKIE, "")]
    wanted += [tag.strip().partition(";")[0] for tag in request.headers.get("accept-language", "").split(",")]
    return next((code for tag in wanted if (code := tag[:2].lower()) in LANGUAGES), "en")


@cache
def _catalogue(language: str) -> dict[str, str]:
    if language == "en":
        return {}
    texts: dict[str, str] = json.loads(
        Path(__file__).with_name("languages").joinpath(f"{language}.json").read_text("utf-8")
    )
    return texts
