"""What a page shows and offers: its texts, links and forms."""

from dataclasses import dataclass, field
from html.parser import HTMLParser

VOID = frozenset({"br", "col", "hr", "img", "input", "link", "meta", "source", "wbr"})
INLINE = frozenset({"a", "abbr", "b", "em", "i", "mark", "small", "span", "strong", "sub", "sup", "time", "wbr"})
"""A sentence continues through these."""
UNCHECKED = frozenset({"pre", "textarea", "script", "style", "title"})
"""These hold a user's file or a program's output, or repeat the heading."""
SPOKEN_ATTRIBUTES = ("alt", "aria-label", "title")


@dataclass(frozen=True, slots=True)
class Text:
    """An uninterrupted piece of text."""

    words: str
    may_be_english: bool


@dataclass(slots=True)
class Field:
    """A form's `input`, `select`, `textarea` or named `button`."""

    kind: str
    """The type of an input, or else the tag."""
    attributes: dict[str, str]
    value: str
    options: list[dict[str, str]] = field(default_factory=list)

    @property
    def name(self):
        return self.attributes["name"]


@dataclass(slots=True)
class Form:
    action: str
    method: str
    fields: list[Field] = field(default_factory=list)

    @property
    def hidden(self):
        return {one.name: one.value for one in self.fields if one.kind == "hidden"}


class Document(HTMLParser):
    """A parsed page."""

    def __init__(self, html):
        super().__init__()
        self.texts, self.links, self.forms, self.ids = [], [], [], set()
        self._open = []
        """The tag of each open element, and whether English is allowed in it."""
        self._words = ""
        self._form = self._field = None
        self.feed(html)
        self.close()
        self._end_text()

    def handle_starttag(self, tag, attrs):
        attributes = {name: value or "" for name, value in attrs}
        may_be_english = self._may_be_english or tag == "code"
        if "lang" in attributes and tag != "html":
            may_be_english = attributes["lang"] == "en"
        if tag not in INLINE or may_be_english != self._may_be_english:
            self._end_text()
        self.texts += [Text(attributes[name], may_be_english) for name in SPOKEN_ATTRIBUTES if attributes.get(name)]
        self.links += [attributes[name] for name in ("href", "src") if name in attributes]
        if "id" in attributes:
            self.ids.add(attributes["id"])
        self._start_control(tag, attributes)
        if tag not in VOID:
            self._open.append((tag, may_be_english))

    def handle_endtag(self, tag):
        tags = [name for name, _ in self._open]
        if tag not in tags:
            return
        depth = len(tags) - 1 - tags[::-1].index(tag)
        outside = depth > 0 and self._open[depth - 1][1]
        if tag not in INLINE or outside != self._may_be_english:
            self._end_text()
        del self._open[depth:]
        if tag == "form":
            self._form = None
        if tag in ("select", "textarea"):
            self._field = None

    def handle_data(self, data):
        tags = [name for name, _ in self._open]
        if self._field is not None and tags[-1] == "textarea":
            self._field.value += data.removeprefix("\n")
        if self._field is not None and tags[-1] == "option":
            self._field.options[-1].setdefault("value", data.strip())
        if UNCHECKED.isdisjoint(tags):
            self._words += data

    @property
    def _may_be_english(self):
        return bool(self._open) and self._open[-1][1]

    def _start_control(self, tag, attributes):
        if tag == "form":
            self._form = Form(attributes.get("action", ""), attributes.get("method", "get").lower())
            self.forms.append(self._form)
        elif tag == "option" and self._field is not None:
            self._field.options.append(attributes)
        elif tag in ("input", "select", "textarea", "button") and self._form is not None and "name" in attributes:
            kind = attributes.get("type", "text") if tag == "input" else tag
            self._form.fields.append(Field(kind, attributes, attributes.get("value", "")))
            self._field = self._form.fields[-1] if tag in ("select", "textarea") else None

    def _end_text(self):
        if words := " ".join(self._words.split()):
            self.texts.append(Text(words, self._may_be_english))
        self._words = ""
