"""What people see of a job's figures."""

from node.cli import basics
from node.cli.jobs.metrics import comparison_rows, curve, print_metrics, round_line
from node.cli.jobs.pooled_scores import membership_change

OWN = {
    "auc": 0.8,
    "accuracy": 0.75,
    "positives": 50,
    "negatives": 50,
    "r_squared": None,
    "mean_error": None,
    "f1": 0.7,
    "log_loss": 0.5,
    "calibration_error": 0.05,
    "fewest": 50,
    "rows": 100,
    "headline": 0.8,
    "auc_error": 0.05,
}


def entry(number, together, *, here=None, **members):
    return {
        "training_round": number,
        "is_complete": True,
        "together": together,
        "members": members,
        "here": here,
        "pooled_scores": None,
    }


JOB = {
    "id": "3f9a" * 16,
    "name": "heart",
    "state": "done",
    "training_round": 3,
    "rounds": 3,
    "boosting": None,
    "model_round": 2,
    "participants": ["ada", "bob", "cid"],
    "rows": {"ada": 400, "bob": 1200, "cid": 60},
    "recipe": {"label": "ill"},
    "figures": [
        entry(0, 0.5, ada=0.5, bob=0.5),
        entry(1, 0.7, ada=0.7, bob=0.7),
        entry(2, 0.84, here=OWN, ada=0.8, bob=0.86),
        entry(3, 0.8, ada=0.8, bob=0.8),
    ],
}


def printed(show, *values):
    with basics.console.capture() as found:
        show(*values)
    return found.get()


def test_a_curve_goes_from_the_lowest_to_the_highest_value():
    assert curve([0.5, None, 0.6, 0.7]) == "▁ ▅█"
    assert curve([0.5, 0.5]) == "▁▁"
    assert curve([None]) == ""


def test_a_line_for_each_round_has_the_curve_up_to_it():
    assert round_line(JOB, JOB["figures"][1]) == "round   1: AUC 0.700 (rounded mean of members)  ▁█"
    alone = JOB | {"figures": [entry(0, None, here=OWN)]}
    assert "AUC 0.800 ± 0.050 (your data only)" in round_line(alone, alone["figures"][0])


def test_a_curve_of_overall_values_leaves_out_the_members_own():
    job = JOB | {"figures": [*JOB["figures"][:2], entry(2, None, here=OWN)]}

    assert "AUC 0.800 ± 0.050 (your data only)  ▁█ " in round_line(job, job["figures"][2])


def test_the_result_is_shown_by_member_and_together_with_counts():
    lines = printed(print_metrics, JOB).splitlines()

    (bob,) = [line for line in lines if "bob" in line]
    (together,) = [line for line in lines if "overall" in line]
    assert bob.replace("│", " ").split() == ["bob", "1,200", "0.500", "0.860", "0.800"]
    assert together.replace("│", " ").split() == ["overall", "1,600", "0.500", "0.840", "0.800"]
    assert any("round 2 (result)" in line for line in lines)
    assert any("0.800 (95% CI 0.70 to 0.90)" in line for line in lines)
    assert any("round the scores that they publish to steps of 0.02" in line for line in lines)
    (cid,) = [line for line in lines if "cid" in line]
    assert cid.startswith("No published score from cid.")
    assert "at least 50 held-out examples" in cid


def test_without_published_scores_the_members_own_progress_is_shown():
    figures = [entry(0, None, here=OWN | {"headline": 0.5}), entry(2, None, here=OWN)]

    text = " ".join(printed(print_metrics, JOB | {"figures": figures}).replace("│", " ").split())

    assert "your data only 0.500 0.800" in text


def test_a_job_without_figures_shows_none():
    assert printed(print_metrics, JOB | {"figures": []}) == ""


def test_two_jobs_stand_side_by_side_also_where_one_has_no_figures():
    other = JOB | {"figures": [], "model_round": None, "recipe": {"label": {"kind": "numeric", "name": "cost"}}}

    lines = {name: cells for name, *cells in comparison_rows([JOB, other])}

    assert lines["overall"] == ["0.840", ""]
    assert lines["metric"] == ["AUC", "R²"]
    assert lines["bob"] == ["0.860", ""]
    assert lines["F1 (your data)"] == ["0.700", ""]


def test_a_members_other_metrics_follow_its_own_value_of_the_overall_one():
    recipe = {"metric": {"name": "loss", "direction": "minimize"}}
    figure = entry(1, 0.765, here=OWN | {"metrics": {"accuracy": 0.75, "loss": 0.7}})

    line = round_line(JOB | {"recipe": recipe, "figures": [figure]}, figure)

    assert line.endswith("your data: loss 0.700, accuracy 0.750")


def test_models_that_different_members_scored_get_a_warning():
    first, *others = JOB["figures"]
    fewer = first | {"members": {"bob": 0.5}}

    assert "different examples" not in printed(print_metrics, JOB | {"figures": [first, *others]})
    assert "different examples" in printed(print_metrics, JOB | {"figures": [fewer, *others]})


def test_a_pooled_score_on_other_examples_gets_a_warning():
    figures = [
        {"training_round": number, "pooled_scores": {"members": ["ada", "bob"], "examples": {"dice": count}}}
        for number, count in enumerate((90, 90, 60))
    ]

    assert membership_change(figures, figures[1]) == ""
    assert "dice is scored on 60 examples instead of 90" in membership_change(figures, figures[2])
