"""`lepton study list`."""

import typer

from node.app.text.member_lists import some_of
from node.app.text.study_text import is_blocked, study_state
from node.cli.basics import Json, print_json, print_table, suggest
from node.cli.daemon import call_daemon, print_truncation_hint, remote_status
from node.edge.rpc import topics
from node.edge.rpc.study_shapes import StudySummary


def list_studies(context: typer.Context, json: Json = False) -> None:
    """List the network's studies, newest first.

    Example: lepton study list
    """
    if context.obj.remote:
        studies = remote_status().list_of(context.obj, "studies")
    else:
        studies = call_daemon(context.obj, lambda client: client.query(topics.STUDIES))
    if json:
        print_json(studies)
        return
    rows = [
        (
            study["id"][:8],
            study["name"],
            _state(study),
            f"{study['used']}/{study['quota']}" + _privacy(study),
            (study["amends"] or "")[:8],
            study["reason"],
        )
        for study in studies
    ]
    print_table("studies", ["id", "name", "state", "queries", "amends", "reason"], rows)
    print_truncation_hint(studies, f"{suggest('study show')} ID")


def _state(study: StudySummary) -> str:
    if study["awaited"] and not is_blocked(study):
        return f"waiting for {some_of(study['awaited'])}"
    return study_state(study)


def _privacy(study: StudySummary) -> str:
    from node.analytics.reports.numbers import share_text

    privacy = study.get("privacy")
    return "" if privacy is None else f", {share_text(privacy['remaining_share'])} of ε = {privacy['epsilon']:g} left"
