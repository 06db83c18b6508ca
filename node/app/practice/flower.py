"""Turns a Flower app into a scenario, for `lepton spawn --flower`."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path

from node.app.authoring.drafts.flower import draft_flower
from node.app.practice.drafted import drafted_scenario
from node.app.practice.plan import Scenario
from node.app.practice.screen import print_line
from node.app.text.terminal import plain_console


def flower_scenario(
    app: Path,
    data: Sequence[Path],
    count: int | None,
    *,
    files: Sequence[Path] = (),
    run_config: Sequence[str] = (),
    node_config: Sequence[str] = (),
) -> AbstractContextManager[Scenario]:
    """Draft the app's job, and print how it differs from Flower. See `drafted_scenario` and `draft_flower`."""

    def draft(out: Path, first: Path, members: int) -> None:
        drafted = draft_flower(
            app, out, data=first, members=members, files=files, run_config=run_config, node_config=node_config
        )
        print_line(plain_console(), "\n  ".join(["Differences from Flower:", *drafted.differences]))

    return drafted_scenario(app.resolve().name, draft, data, count)
