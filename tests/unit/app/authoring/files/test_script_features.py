"""A proposal finds a script that lacks the job's metric, or that members with earlier releases cannot run."""

import pytest

from node.app.authoring.files.script_features import compatibility_note, require_selection_metric
from node.base.sandbox.bundle import SINGLE_FILE, pack
from node.learning.spec.job import JobSpec


def note(line, protocol, **config):
    source = pack(SINGLE_FILE, {SINGLE_FILE: "", "training-script/train.py": f"import lepton\n{line}"})
    model = {"kind": "program", "source": source, "config": config | {"initial_arrays": "a", "script": "train.py"}}
    return compatibility_note(JobSpec.from_json({"model": model}), protocol)


@pytest.mark.parametrize(
    ("line", "config", "named"),
    [
        ("for batch in lepton.batches(loader, steps_per_round=5): pass", {}, "lepton.batches"),
        ("lepton.LightningCallback(steps_per_round=5)", {}, "LightningCallback"),
        ("lepton.data_path()", {}, "without a default"),
        ("rounds(model, local=True)", {}, "local="),
        ("lepton.rounds(model, exclude=nn.BatchNorm2d)", {}, "exclude"),
        ("lepton.rounds(model, exclude=['a.*', LayerNorm])", {}, "exclude"),
        ("lepton.TrainerCallback(trainer, exclude=[model.head])", {}, "exclude"),
        ("", {"working_files": ["configurator.py"]}, "opens as a file"),
    ],
)
def test_a_new_feature_is_named_before_protocol_4(line, config, named):
    warning = note(line, 3, **config)

    assert "0.5.0" in warning
    assert named in warning
    assert note(line, 4, **config) == ""


@pytest.mark.parametrize(
    "line",
    [
        "lepton.rounds(model, exclude=['Head.*', 'a.b', PATTERN]); lepton.data_path('rows')",
        "lepton.TrainerCallback(trainer, steps_per_round=5, exclude=args.exclude)",
        "for batch in batches(rows, 5): pass",
        "not Python (",
    ],
)
def test_what_earlier_releases_have_gets_no_warning(line):
    assert note(line, 3) == ""


def test_end_with_is_named_before_protocol_5():
    line = "lepton.rounds(model, local=True, end_with='best')"

    assert "0.6.0 or later can run this script, because it uses `end_with=`." in note(line, 4)
    assert note(line, 5) == ""


@pytest.mark.parametrize(
    ("line", "config", "named"),
    [
        ("lepton.rounds(model, keep=[optimizer])", {}, "`keep=`"),
        ("split = 0 if lepton.is_evaluation() else 10", {}, "`lepton.is_evaluation()`"),
        ("", {"torchrun": "required"}, "`torch.distributed`"),
    ],
)
def test_what_needs_release_0_6_is_named_before_protocol_5(line, config, named):
    assert f"0.6.0 or later can run this script, because it uses {named}." in note(line, 4, **config)
    assert note(line, 5, **config) == note("", 4, torchrun="optional") == ""


def selecting(metric, returned):
    config = {"initial_arrays": "a", "script": "train.py", "script_metrics": returned}
    recipe = {"model": {"kind": "program", "source": "source", "config": config}, "held_out": True}
    if metric is not None:
        recipe["metric"] = {"name": metric, "direction": "maximize"}
    return JobSpec.from_json(recipe)


@pytest.mark.parametrize(("metric", "returned"), [(None, ["val_loss"]), ("hit@10", ["hit@10"]), ("any", [])])
def test_metric_that_the_script_returns_is_accepted(metric, returned):
    assert require_selection_metric(selecting(metric, returned)) is None


@pytest.mark.parametrize("metric", [None, "hit@5"])
def test_metric_that_the_script_lacks_is_rejected_before_the_proposal(metric):
    with pytest.raises(ValueError, match=f"by `{metric or 'loss'}`, but .* returned only hit@10, ndcg"):
        require_selection_metric(selecting(metric, ["hit@10", "ndcg"]))
