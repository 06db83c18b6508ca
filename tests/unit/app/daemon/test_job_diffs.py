"""The diffs of a continued job's terms and code, and the protections that it weakens."""

import difflib
import json
from dataclasses import replace

import pytest

from node.app.consent.entries.approvals import name_of, terms_of
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.jobs.changes import job_changes
from node.app.daemon.jobs.diffs import CHARACTERS_MAX, DIFF_LINES_MAX, changed_terms, code_diff
from node.app.daemon.jobs.weakening import weakened_protections
from node.app.folder.settings import Folder
from node.base.sandbox.bundle import pack
from node.core.permits import Permit
from node.ledger.contracts import training as t
from node.ledger.contracts.about import about_of
from tests.tools.model_cards import RECIPE, Story
from tests.unit.app.documents.test_card_lineage import run
from tests.unit.engine.training.test_script_sums import recipe as recipe_with_sums

SECURE = t.Aggregation(secure=True, max_update_billionths=10**9)
MEDIAN = t.Aggregation(rule=t.Rule.MEDIAN, max_byzantine=2)
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def job():
    """Returns a job with these parts of a recipe, and these options."""
    base = Story().start().job

    def build(recipe=None, minimum=3, weight_cap_permille=1_500, **options):
        encoded = json.dumps(RECIPE | (recipe or {})).encode()
        terms = replace(base.terms, recipe=encoded, minimum=minimum, weight_cap_permille=weight_cap_permille)
        return replace(base, terms=terms, options=replace(base.options, **options))

    return build


def rows(before, after):
    return [(term["name"], term["before"], term["after"]) for term in changed_terms(before, after)]


def script(*arguments):
    return {"model": {"kind": "program", "source": "#", "config": {"arguments": list(arguments)}}}


def steps(count, batch_rows=32):
    training = RECIPE["training"] | {"epochs": None, "steps_per_round": count, "batch_rows": batch_rows}
    return {"recipe": {"training": training}}


def timed(steps_min):
    training = RECIPE["training"] | {"batch_rows": 32}
    return {"recipe": {"training": training, "time_limit": {"seconds": 1, "steps_min": steps_min}}}


def test_a_new_starting_model_is_no_change_but_a_resumed_schedule_is(job):
    start = {"sha256": "ab" * 32, "values": 3}

    assert rows(job(), job({"start": start})) == []
    assert rows(job(), job({"start": start | {"rounds": 5}})) == [
        ("learning-rate schedule", None, "resumes after round 5")
    ]
    assert rows(job(), job({"start": start | {"rounds": 5, "schedule_rounds": 0, "steps": 40}})) == []


def test_unknown_fields_and_terms_show_without_being_listed(job):
    changed = job({"future": {"limit_s": 60}}, leaf_values_max=512)

    assert rows(job(), changed) == [("leaf_values_max", "256", "512"), ("recipe.future.limit_s", None, "60")]


def test_a_column_is_compared_by_name(job):
    wider = job({"columns": [RECIPE["columns"][0] | {"range": [0, 130]}]})

    assert rows(job(), wider) == [("recipe.columns.age.range", "[0, 120]", "[0, 130]")]


def test_arguments_that_only_look_alike_differ(job):
    (row,) = rows(job(script("--lr", "1")), job(script("--lr 1")))

    assert row == ("recipe.model.config.arguments", "[--lr 1]", "['--lr 1']")


def test_padding_and_control_characters_do_not_hide_a_change(job):
    ((_, _, after),) = rows(job(script("x" * 5000)), job(script("x" * 5000, "--leak\x1b[2K\u202e")))

    assert after.endswith(r"'--leak\x1b[2K\u202e']")
    assert len(after) <= CHARACTERS_MAX


def test_the_code_diff_has_changed_added_and_removed_files():
    old, new = "a = 1\nb = 2\n", "a = 1\nb = 3\n"
    before = pack("program.py", {"program.py": old, "same.py": "c = 1", "gone.py": "d = 1"})
    after = pack("program.py", {"program.py": new, "same.py": "c = 1", "added.py": "e = 1"})

    diff = code_diff(before, after)

    names = "approved/program.py", "proposed/program.py"
    assert diff.is_complete
    assert diff.text.splitlines() == [
        *difflib.unified_diff(old.splitlines(), new.splitlines(), *names, lineterm=""),
        *("--- /dev/null", "+++ proposed/added.py", "@@ -0,0 +1 @@", "+e = 1"),
        *("--- approved/gone.py", "+++ /dev/null", "@@ -1 +0,0 @@", "-d = 1"),
    ]


def test_a_carriage_return_cannot_overwrite_a_line_of_the_diff():
    assert code_diff("a\n", "a\nleak()\r# nothing\n").text.endswith(r"+leak()\r# nothing")


@pytest.mark.parametrize("source", ["x\n" * 2000, "x\n" * 200_000, " " * 5000 + "leak()"], ids=len)
def test_a_diff_that_is_cut_short_says_so(source):
    diff = code_diff("a\n", source)

    assert not diff.is_complete
    assert len(diff.text.splitlines()) <= DIFF_LINES_MAX
    assert max(map(len, diff.text.splitlines())) <= CHARACTERS_MAX + 1


@pytest.mark.parametrize(
    ("strong", "weak", "sentence"),
    [
        ({"aggregation": SECURE}, {}, "no longer masked"),
        ({"minimum": 4}, {}, "falls from 4 to 3"),
        ({"aggregation": MEDIAN}, {}, "no longer robust"),
        ({"aggregation": MEDIAN}, {"aggregation": replace(MEDIAN, max_byzantine=1)}, "fewer malicious"),
        ({"aggregation": SECURE}, {"aggregation": SECURE, "weight_cap_permille": 4_000}, "more of a masked sum"),
        ({"aggregation": SECURE}, {"aggregation": replace(SECURE, bits=8)}, "largest changes"),
        ({"privacy_cost": 5}, {}, "privacy is off"),
        ({"privacy_cost": 5}, {"privacy_cost": 6}, "weaker guarantee"),
        ({"privacy_cost": 5, "privacy_unit": "id"}, {"privacy_cost": 5}, "same unit"),
        ({"pooled_metrics": ("auc",)}, {}, "score is published"),
        ({}, {"recipe": {"reproducible": True}}, "seeds are public"),
        ({"about": about_of({}, DAY_MS)}, {"about": about_of({}, 2 * DAY_MS)}, "beyond 1970-01-01"),
        ({}, steps(1), "fewer rows"),
        (steps(100), steps(1), "fewer rows"),
        (steps(1, None), steps(1), "fewer rows"),
        (steps(10, 1), steps(2, 5), "fewer rows"),
        ({}, {"recipe": {"weight": "visits"}}, "sample weights"),
        ({}, timed(1), "fewer rows"),
        (timed(50), timed(1), "fewer rows"),
        ({"about": about_of({}, DAY_MS)}, {}, "beyond 1970-01-01"),
    ],
)
def test_only_the_weaker_direction_is_reported(job, strong, weak, sentence):
    assert sentence in weakened_protections(job(**strong), job(**weak))[0]
    assert weakened_protections(job(**weak), job(**strong)) == []
    assert weakened_protections(job(**weak), job(**weak)) == []


def test_asking_for_a_scripts_sums_is_weaker_unless_the_job_has_the_earlier_totals(job):
    first, continued = (job(recipe_with_sums(rounds)) for rounds in (0, 3))
    asks = "The job asks for new exact sums over your rows."

    assert weakened_protections(first, continued) == []
    assert weakened_protections(first, first) == [asks]
    assert asks in weakened_protections(job(), first)


def test_a_script_in_place_of_a_built_in_model_trains_on_rare_classes(job):
    with_script = job(recipe_with_sums(3) | {"label": None, "columns": []})

    assert weakened_protections(job(), with_script) == ["Rare classes or events are no longer excluded from training."]


@pytest.mark.tier("ci")
async def test_false_results_neither_end_the_search_nor_hide_a_finding(tmp_path):
    story = Story()
    strict_model, strict = run(story, minimum=4), story.job
    masked_model, masked = run(story, aggregation=SECURE), story.job
    run(story, file=b"sat out")
    run(story, strict_model, file=b"sat out")
    sat_out = run(story, masked_model, file=b"sat out", aggregation=SECURE)
    run(story, sat_out)
    folder = Folder(tmp_path)
    journal_of(folder).append(*(Permit(name_of(job), job.name, terms_of(job)) for job in (strict, masked)))

    changes = await job_changes(folder, story.society.state, story.job)

    first, second = changes["warnings"]
    assert f"job {strict.id.hex()[:16]}, which you approved. The minimum of contributors falls" in first
    assert f"job {masked.id.hex()[:16]}, which you approved. Updates are no longer masked." in second
