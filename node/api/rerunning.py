"""Repeats the queries of a study's previous version, and saves their results. It works locally and from a laptop."""

import hashlib
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.reports.numbers import share_text
from node.analytics.reports.output import FORMATS
from node.api.errors import InvalidArgument, NotAccepted, QueryFailed
from node.api.repetitions import Repetition, Repetitions
from node.api.session import Progress, Question, Session, run_in_thread
from node.api.stats_result import StatsResult
from node.api.study.choice import short

DEFAULT_FORMATS: Final = ("html", "csv")
_NAME_CHARACTERS_MAX: Final = 50


@dataclass(frozen=True, slots=True)
class Rerun:
    """One repeated query."""

    text: str
    """Its arguments to `lepton stats`."""
    result: StatsResult | None
    """None if it has failed."""
    is_reused: bool = False
    """Whether the current version of a private study had paid for this result before."""
    error: str = ""
    """Why it has failed, and what to do."""
    files: tuple[Path, ...] = ()


def require_output(out: Path, formats: Sequence[str]) -> None:
    """Create the folder. An old file in it could pass for the result of a query that fails now."""
    if not formats or not set(formats) <= set(FORMATS):
        raise InvalidArgument(f"choose the formats from {', '.join(FORMATS)}")
    try:
        out.mkdir(parents=True, exist_ok=True)
        is_empty = not any(out.iterdir())
    except OSError as error:
        raise InvalidArgument(f"cannot use {out} as a folder: {error.strerror}") from error
    if not is_empty:
        raise InvalidArgument(f"{out} is not empty; choose a new folder, so that no earlier result is replaced")


def confirm_cost(session: Session, planned: Repetitions) -> None:
    """Ask before anything is spent in a private study."""
    paying = [each for each in planned["queries"] if each["share"]]
    if not paying or (remaining := planned["remaining_share"]) is None:
        return
    total = sum(each["share"] for each in paying)
    costs = [f"{share_text(each['share'])}: {each['text']}" for each in paying]
    later = max(remaining - total, 0)
    balance = f"{share_text(remaining)} of the budget remains now, and {share_text(later)} afterwards."
    words = f"Spend {share_text(total)} of the budget of study {short(planned['study'])}?"
    session.confirm(Question(notes=(*costs, balance), words=words))


async def repeat_all(
    planned: Repetitions, get_result: Callable[[Repetition], Awaitable[StatsResult]], progress: Progress
) -> list[Rerun]:
    """Ask the queries in their order. One that fails doesn't stop the others."""
    reruns: list[Rerun] = []
    total = len(planned["queries"])
    progress(0, total)
    for each in planned["queries"]:
        try:
            reruns.append(Rerun(each["text"], await get_result(each), is_reused=bool(each["repeated_as"])))
        except (AnalyticsError, InvalidArgument, NotAccepted, QueryFailed) as error:
            reruns.append(Rerun(each["text"], None, error=error.message))
        progress(len(reruns), total)
    return reruns


async def save_all(planned: Repetitions, reruns: Sequence[Rerun], out: Path, formats: Sequence[str]) -> list[Rerun]:
    """Save each result under a name that depends only on its query, so that scripts can find it each month."""
    saved = []
    counts = Counter[str]()
    for each, rerun in zip(planned["queries"], reruns, strict=True):
        name = _name_of(each["stable_text"] or each["text"])
        counts[name] += 1
        # A private study can have the same query at two costs.
        name += f"-{counts[name]}" if counts[name] > 1 else ""
        paths = [out / f"{name}.{suffix}" for suffix in dict.fromkeys(formats)]
        saved.append(await run_in_thread(partial(_save, rerun, paths)))
    return saved


def _name_of(text: str) -> str:
    """The hash tells apart queries that differ only in their operators, their case or their ends."""
    words = "-".join(re.findall(r"[^\W_]+", text))[:_NAME_CHARACTERS_MAX].rstrip("-")
    return f"{words}-{hashlib.sha256(text.encode()).hexdigest()[:6]}"


def _save(rerun: Rerun, paths: Sequence[Path]) -> Rerun:
    if rerun.result is None:
        return rerun
    for path in paths:
        rerun.result.save(path)
    return replace(rerun, files=tuple(paths))
