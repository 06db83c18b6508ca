"""The findings about the training of scripts, and the notes of a simulation.

One that stops and arises in a round holds back the member's updates. See `node.app.consent.entries.holds`.
"""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration(
        "accountant-not-restored",
        Outcome.INFORMS,
        "A script starts at a later round, and this member has no saved state for its privacy accountant. Its ε is "
        "right only if the member has not trained this model before.",
    ),
    Declaration(
        "accountant-reset",
        Outcome.STOPS,
        "A restart has emptied several privacy accountants, so the script's ε is too small. List them in `keep`.",
    ),
    Declaration(
        "accountant-restored",
        Outcome.REPAIRS,
        "After a restart, Lepton restores the one Opacus accountant that a script has not listed in `keep`.",
    ),
    Declaration(
        "average-differs",
        Outcome.STOPS,
        "A script resets or assigns running statistics during a round, so averaging would not reproduce them. Let only "
        "forward passes change them, or `exclude` the layers.",
    ),
    Declaration(
        "buffers-differ",
        Outcome.STOPS,
        "The job would replace buffers that this member's script computes with the proposer's values. Pool their "
        "statistics with `lepton.sum`, or `exclude` them.",
    ),
    Declaration(
        "copy-discards-model",
        Outcome.STOPS,
        "The script overwrites the global model with its own copy of the weights, such as master weights. Set that "
        "copy from the model at the start of each round.",
    ),
    Declaration(
        "data-not-opened",
        Outcome.STOPS,
        "A script or Flower app counts its examples without opening the data that you chose, so it may train on "
        "something else. Have it read `lepton.data_path()`, or the node config's `data-path`.",
    ),
    Declaration(
        "examples-differ",
        Outcome.INFORMS,
        "The rounds' models were scored on different examples, because a member was absent or its score was undefined. "
        "The selected model may not be the best.",
    ),
    Declaration(
        "excluded-start-afresh",
        Outcome.REPAIRS,
        "In a continued job, an excluded layer starts from its initial values if its shape has changed, or if it is a "
        "table and the data has changed.",
    ),
    Declaration(
        "fails-at-time-limit",
        Outcome.STOPS,
        "The script fails if the time limit ends a round early, so it would fail at a slow member. Fix the error that "
        "the message quotes, or remove `steps_min`.",
    ),
    Declaration(
        "kept-modules-of-last-round",
        Outcome.DETAIL,
        "The modules in `keep` have the last round's state, even if the best model is from an earlier round.",
    ),
    Declaration(
        "model-unchanged",
        Outcome.STOPS,
        "Two rounds in a row, or a job's only round, have changed no parameter, so this member dilutes the average. "
        "Check that the loader yields batches, and that the optimizer has the model's parameters.",
    ),
    Declaration(
        "new-process-failed",
        Outcome.STOPS,
        "A new process of the script cannot score the trained model, so the script would fail after a restart. Fix the "
        "error that the message quotes.",
    ),
    Declaration(
        "no-noise-outside-job",
        Outcome.INFORMS,
        "Outside a job, `lepton.private` clips gradients but adds no noise, so the model is not private.",
    ),
    Declaration(
        "optimizer-discards-model",
        Outcome.STOPS,
        "The optimizer overwrites the global model with its own copy of the weights. Create it inside the loop, or use "
        "another one.",
    ),
    Declaration(
        "outputs-not-finite",
        Outcome.INFORMS,
        "A round's model gives NaN or infinite outputs on this member's validation examples, so it has no score here. "
        "Lower the learning rate.",
    ),
    Declaration(
        "own-checkpoint-scored",
        Outcome.INFORMS,
        "After the job, a Lightning script tests a checkpoint of this member instead of the global model. The job's "
        "result is unaffected. Pass `ckpt_path=None`.",
    ),
    Declaration(
        "parameter-from-sum",
        Outcome.STOPS,
        "A parameter's initial value depends on `lepton.sum`, but the job starts from the drafter's value. Keep that "
        "value in a buffer with `persistent=False`.",
    ),
    Declaration(
        "parameters-outside-model",
        Outcome.STOPS,
        "An optimizer trains parameters that the averaged model lacks, in a job whose draft only warns of that. Add "
        "them to the model, or list them in `local`.",
    ),
    Declaration(
        "private-buffers-differ",
        Outcome.INFORMS,
        "A private job replaces buffers of this member's script with the proposer's. Only the owner is told, because "
        "one row could cause the difference.",
    ),
    Declaration(
        "private-model-changed",
        Outcome.INFORMS,
        "A private script changes its model outside `lepton.private`, and the job ignores that change. `job check` "
        "fails, but a job only tells the owner, because one row could cause it.",
    ),
    Declaration(
        "private-optimizer-changed",
        Outcome.INFORMS,
        "A private script changes its optimizer's settings, and the job ignores that change. `job check` fails, but a "
        "job only tells the owner, because one row could cause it.",
    ),
    Declaration(
        "rank-scores-differ",
        Outcome.INFORMS,
        "The ranks of a script report different scores, and only rank 0's count. Combine them with `all_reduce`.",
    ),
    Declaration(
        "ranks-differ",
        Outcome.STOPS,
        "The ranks of a script end a round with different weights, so the training of all but rank 0 is lost. Wrap "
        "every trained module in `DistributedDataParallel`.",
    ),
    Declaration(
        "round-result",
        Outcome.INFORMS,
        "A round's sum has outgrown its range, or its pooled scores are not comparable with earlier ones.",
    ),
    Declaration(
        "score-not-repeated",
        Outcome.STOPS,
        "The script's score depends on state that the model file lacks, such as a moving average. Make `evaluate` "
        "score the model itself, or add that state to the model.",
    ),
    Declaration(
        "score-undefined",
        Outcome.INFORMS,
        "The job's metric is undefined on this member's validation examples, so they do not help to select the model.",
    ),
    Declaration(
        "script-ends-with-last",
        Outcome.DETAIL,
        'A script continues after its loop with the last model, which is not the result. Pass `end_with="best"`.',
    ),
    Declaration(
        "seed-in-loop",
        Outcome.DETAIL,
        "A script seeds a global generator in its loop. That matters only if it draws privacy noise from it.",
    ),
    Declaration(
        "seed-replaced",
        Outcome.STOPS,
        "A script that uses Opacus or a similar library seeds a generator in its loop, so others can predict and "
        "subtract its noise. Seed only before the loop.",
    ),
    Declaration(
        "simulated-files-discarded",
        Outcome.DETAIL,
        "A simulation has discarded the files that its sites wrote. `--outputs` keeps them.",
    ),
    Declaration(
        "simulated-protection", Outcome.DETAIL, "Says how a simulation applies masks, rounding or a robust rule."
    ),
    Declaration(
        "simulated-selection",
        Outcome.DETAIL,
        "A simulation selects its model as a job would, by the scores that sites publish, so it may not be the best.",
    ),
    Declaration(
        "too-few-to-pool",
        Outcome.DETAIL,
        "The members have too few validation examples for a pooled score, so the job's result is its last model.",
    ),
    Declaration(
        "validation-part-scored",
        Outcome.REPAIRS,
        "A script's model is scored on the examples that the script validates on, and not on those that it trains on.",
    ),
    Declaration(
        "weights-pulled-back",
        Outcome.DETAIL,
        "Training undoes a part of the other members' progress, as Lookahead or a long round does.",
    ),
    Declaration(
        "weights-reloaded",
        Outcome.STOPS,
        "The script loads an earlier round's weights in its loop, which discards the global model. Remove that code, "
        'and pass `end_with="best"`.',
    ),
)
