"""Prints the statement of an agreement."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from node.api.oversight.audit_wording import grant_limits, versions_text
from node.app.text.timestamps import iso, until_text
from node.app.text.units import counted
from node.cli.basics import print_table, print_text, sanitize

Entry = dict[str, Any]

_ACTS: Final = {
    "signed": "signed",
    "withdrew": "withdrew",
    "deleted": "stated that it has deleted the rows of grant {subject:.8}",
}
_MODEL_ACCESS: Final = {
    "confirmed": "confirmed that it has the model",
    "entitled": "could fetch the model",
    "left": "has left, and was not in the model's round or a later one",
    "none": "no model",
}


def show_statement(statement: Entry) -> None:
    """Print the terms, the records and the limits of the proof."""
    print_table(f"Agreement {statement['agreement'][:8]}", ["", ""], _term_rows(statement))
    grants = (line for grant in statement["grants"] for line in _grant_lines(grant, statement["agreement"]))
    _print_section("Signatures", map(_signature_line, statement["signatures"]))
    _print_section("Versions", map(_version_line, statement["versions"]))
    _print_section("Requests and grants", grants)
    _print_section("Uses", (line for use in statement["uses"] for line in _use_lines(use)))
    head = statement["head"]
    print_text(f"\nCovers chain {statement['chain'][:16]} up to block {head['height']} ({iso(head['time_ms'])}).")
    print_text("It has every version of these data sets, and each party's attempts to fetch that the ledger accepted.")
    for sentence in statement["not_proven"]:
        print_text(f"Not proven: {sentence}")


def _print_section(title: str, lines: Iterable[str]) -> None:
    print_text(f"\n{title}")
    for line in list(lines) or ["none"]:
        print_text(sanitize(f"  {line}", keep_newlines=False))


def _term_rows(statement: Entry) -> list[tuple[str, str]]:
    terms = statement["terms"]
    rows = {
        "title": terms["title"],
        "status": statement["status"].replace("-", " "),
        "reason": statement["reason"],
        "parties": ", ".join(terms["parties"]),
        "not signed by": ", ".join(statement["unsigned_by"]),
        "data": "; ".join(f"{data} ({versions_text(terms['versions'][data])})" for data in terms["data"]),
        "purposes": "; ".join(terms["purposes"]),
        "operations": ", ".join(terms["operations"]),
        "recipients": ", ".join(terms.get("recipients", ["all parties"])),
        "beneficiaries": ", ".join(terms["beneficiaries"] or ["any member"]),
        "until": until_text(terms["expires_ms"]),
        "conditions": terms["conditions"],
        "document": terms["document"],
    }
    return [(label, text) for label, text in rows.items() if text]


def _signature_line(signature: Entry) -> str:
    proof = "signature verified" if signature["transaction"] else "its own signature is NOT included"
    return f"{iso(signature['time_ms'])}  {signature['org']} {_ACTS[signature['act']].format(**signature)} ({proof})"


def _version_line(version: Entry) -> str:
    coverage = "covered" if version["is_covered"] else "not covered"
    name = f"{version['data']}, version {version['version']}"
    return f"{iso(version['registered_ms'])}  {name}: {coverage}; fingerprint {version['fingerprint'][:16]}"


def _grant_lines(grant: Entry, agreement: str) -> Iterator[str]:
    place = "under this agreement" if grant["agreement"] == agreement else "OUTSIDE this agreement"
    yield f"{grant['id'][:8]}  {grant['data']} to {grant['recipient']}, {place}: {grant['status'].replace('-', ' ')}"
    terms = [", ".join(grant["operations"]), *grant_limits(grant)]
    yield f"  {'; '.join(terms)}; purpose: {grant['purpose'] or 'any'}"
    if grant["state"] == "revoked":
        yield "  the time of granting is not included: the ledger's state keeps only the latest decision"
    events = [(fetch["time_ms"], f"attempt to fetch version {fetch['version']}") for fetch in grant["fetches"]]
    if grant["changed_ms"] is not None:
        events.insert(0, (grant["changed_ms"], ": ".join(filter(None, (grant["state"], grant["reason"])))))
    if grant["deleted_ms"] is not None:
        events.append((grant["deleted_ms"], f"deleted, according to {grant['recipient']}"))
    for time_ms, event in sorted(events, key=lambda pair: pair[0]):
        yield f"  {iso(time_ms)}  {event}"
    if grant["fetches"] and grant["status"] != "in-force" and grant["deleted_ms"] is None:
        yield f"  {grant['recipient']} has NOT stated that it has deleted the rows"


def _use_lines(use: Entry) -> Iterator[str]:
    yield f"{use['kind']} {use['id'][:8]}, {use['state']}: {use['name']}"
    yield f"  proposed by {use['proposer']} at {iso(use['proposed_ms'])}; purpose: {use['purpose']}"
    if use.get("study"):
        yield f"  in study {use['study'][:8]}"
    if use.get("model_from"):
        yield f"  uses a model of job {use['model_from'][:8]}"
    for source in use["inputs"]:
        yield f"  {_input_line(source)}"
    yield f"  members: {', '.join(use['members']) or 'none has approved'}"
    if use["outsiders"]:
        yield f"  NOT named in the agreement: {', '.join(use['outsiders'])}"
    if use.get("model"):
        yield f"  model: {use['model']}"
    for member in use.get("participants", ()):
        gave = f"{counted(member['rows'], use['row_unit'])} in {counted(member['rounds'], use['round_unit'])}"
        yield f"  {member['org']}: {gave}; {_MODEL_ACCESS[member['model']]}"


def _input_line(source: Entry) -> str:
    parts = [f"{source['org']} declared {source['data']}"]
    if source["version"] is not None:
        parts.append(f"version {source['version']}")
    parts.append(f"under grant {source['grant'][:8]}" if source["grant"] else "its own data")
    if source["grant"] and not source["is_under_agreement"]:
        parts.append("OUTSIDE this agreement")
    if source.get("has_started") is False:
        parts.append("which its owner has not run")
    return ", ".join(parts)
