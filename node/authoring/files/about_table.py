"""The `[about]` table of job files and study files."""

from collections.abc import Mapping
from typing import Final, Self

from pydantic import BaseModel, ConfigDict, model_validator

from node.ledger.contracts.about import ABOUT_SINCE, About, about_of, why_not_about

TOO_NEW: Final = (
    f"[about] needs protocol version {ABOUT_SINCE}: remove the table, or adopt that version with lepton network upgrade"
)


class AboutTable(BaseModel):
    """Who is responsible. Approvers see it. All members can read it for ever, so prefer an office to a person.

    Needs protocol version 4.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, str_strip_whitespace=True)

    investigator: str = ""
    """Who leads the research; at most 100 characters."""
    contact: str = ""
    """Where approvers can ask questions, such as an e-mail address; at most 200 characters."""
    ethics_reference: str = ""
    """The ethics committee's reference, at most 100 characters. Lepton doesn't verify it."""
    description: str = ""
    """What the research is about, in at most 2,000 characters. It may have several lines."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.terms is not None and (why := why_not_about(self.terms)) is not None:
            raise ValueError(why)
        return self

    @property
    def terms(self) -> About | None:
        """What goes on the ledger."""
        return about_of(self.model_dump())


def about_rows(texts: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """The `about` of a job's or a study's document, as labels and texts."""
    return tuple((name.replace("_", " "), text) for name, text in texts.items())
