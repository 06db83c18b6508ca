"""`lepton study allow-without-me`."""

import typer

from node.cli.basics import Json, Yes
from node.cli.common import publish
from node.cli.studies.actions import StudyId


def allow_without_me(context: typer.Context, study: StudyId, yes: Yes = False, json: Json = False) -> None:
    """Permanently allow a study's other owners to query the same tables without you.

    This doesn't end the study, and also works after it has ended. It lifts your veto over their other studies, and over
    amendments that leave you out. Comparing the results reveals your sums, which can be a single row's values. See
    docs/disclosure.md#several-studies-of-one-table.

    Example: lepton study allow-without-me 5be1
    """
    publish(
        context.obj,
        lambda member: member.studies.allow_without(study),
        yes=yes,
        json=json,
        done=f"The other owners of study {study[:8]} may now query their tables without you.",
    )
