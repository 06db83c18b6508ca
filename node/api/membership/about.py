"""The warning before names and contacts go on the ledger."""

from collections.abc import Mapping
from typing import Final

from node.api.session import Question, Session
from node.app.authoring.files.about_table import about_rows

PERMANENT: Final = (
    "These texts are permanent: every current and future member can read them, and nobody can erase them. Name a "
    "person only with their consent."
)


def confirm_about(session: Session, texts: Mapping[str, str], parties: tuple[str, ...] = ()) -> None:
    """Ask before publishing these fields of an `[about]` table, if there are any."""
    if texts:
        session.confirm(Question(about_rows(texts), "who is responsible", notes=(PERMANENT,), parties=parties))
