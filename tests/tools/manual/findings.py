"""The reference of findings, from their declarations."""

from collections.abc import Iterator

from node.base.findings.catalog import TOPICS
from node.base.findings.declaration import Declaration, Outcome

OUTCOMES = {
    Outcome.REFUSES: ("refuses", "Lepton stops before it acts, until you remove the cause or choose how to go on."),
    Outcome.STOPS: ("stops", "Lepton stops before it acts, unless you pass `--accept` with the code."),
    Outcome.REPAIRS: ("repairs", "Lepton does the right thing, and says so in one line."),
    Outcome.INFORMS: ("informs", "Lepton warns once. The risk is inherent in the work, or the act must not wait."),
    Outcome.DETAIL: ("detail", "Lepton says so only with `--verbose`, and in a review's details."),
}


def page() -> Iterator[str]:
    """The blocks of the page."""
    yield "# Findings"
    yield "These are the codes of what Lepton can find. [The guide](../findings.md) says how to accept one."
    yield _table(("outcome", "meaning"), list(OUTCOMES.values()))
    for topic, declared in TOPICS.items():
        ordered = sorted(
            declared, key=lambda declaration: (list(OUTCOMES).index(declaration.outcome), declaration.code)
        )
        yield f"## {topic}"
        yield _table(("code", "outcome", "what was found"), [_row(declaration) for declaration in ordered])


def _row(declaration: Declaration) -> tuple[str, ...]:
    code = declaration.code
    if declaration.subject and declaration.outcome is Outcome.STOPS:
        code += f"[:{declaration.subject.upper()}]"
    word, _ = OUTCOMES[declaration.outcome]
    return f"`{code}`", word, declaration.summary.replace("|", "\\|")


def _table(headings: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    lines = [f"| {' | '.join(headings)} |", "|" + "---|" * len(headings)]
    lines += [f"| {' | '.join(row)} |" for row in rows]
    return "\n".join(lines)
