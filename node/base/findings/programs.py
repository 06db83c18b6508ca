"""The findings about the drafts, evaluations and exports of scripts."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration(
        "adapter-lacks-tensors",
        Outcome.STOPS,
        "A PEFT folder cannot hold some buffers or excluded layers of the trained model, so it may predict "
        "differently. Export with `--trained-only` instead.",
    ),
    Declaration(
        "argument-kept",
        Outcome.DETAIL,
        "A script's argument has the name of your data, but is taken for a name. If it is a path, begin it with `./`.",
    ),
    Declaration(
        "argument-replaced",
        Outcome.STOPS,
        "A script's argument may be a name or your data's path, which each member would replace with its own. Begin "
        "a path with `./`, or keep a name by giving `--data` as an absolute path.",
    ),
    Declaration(
        "buffers-from-sums",
        Outcome.DETAIL,
        "Some buffers depend on `lepton.sum`, so each member computes them, and the proposer's values are not sent.",
    ),
    Declaration(
        "buffers-not-in-file",
        Outcome.DETAIL,
        "The model file lacks a script's integer buffers, so an evaluation uses the values that the script gives them.",
    ),
    Declaration(
        "classes-lacking",
        Outcome.STOPS,
        "The data of a script's draft has fewer classes than its model has outputs, so it may number them differently "
        "from other members. Give the script one list of all classes.",
    ),
    Declaration("environment-used", Outcome.REPAIRS, "The program runs in the named virtual environment."),
    Declaration(
        "examples-not-scored",
        Outcome.REPAIRS,
        "The model's code splits the data itself, so an evaluation scores only its validation examples.",
    ),
    Declaration(
        "excluded-layers-exported",
        Outcome.STOPS,
        "A script's export would have this member's excluded layers, such as the embeddings of its customers. Accept "
        "this for your own use, and don't pass that file on.",
    ),
    Declaration(
        "excluded-layers-missing",
        Outcome.INFORMS,
        "The model's excluded layers exist only at the members that trained it. Another member's export lacks them, "
        "and its approval of an evaluation stops.",
    ),
    Declaration(
        "excluded-layers-stale",
        Outcome.INFORMS,
        "This member missed the model's last rounds, so its excluded layers are older than the shared ones.",
    ),
    Declaration(
        "excluded-layers-untrained",
        Outcome.STOPS,
        "This member has not trained the script's excluded layers, or has trained its excluded tables on other data, "
        "so its score would not be the trained model's. "
        "Evaluate only at members that trained the model.",
    ),
    Declaration(
        "export-adapter-merged",
        Outcome.REPAIRS,
        "A script saves only its PEFT adapter. The exported folder has the merged model, and the adapter beside it.",
    ),
    Declaration(
        "export-files-left-out",
        Outcome.REPAIRS,
        "A script writes files that are no part of its model, such as predictions. They may hold the member's rows, so "
        "only `--all-files` exports them.",
    ),
    Declaration(
        "export-files-unchecked",
        Outcome.INFORMS,
        "With `--all-files`, an export has files that may hold the member's rows, or pickles that run code.",
    ),
    Declaration(
        "export-has-own-buffers",
        Outcome.INFORMS,
        "An exported folder has this member's values of the buffers that cannot be averaged, such as integers. A "
        "script may have filled them from the data.",
    ),
    Declaration(
        "export-has-own-text",
        Outcome.STOPS,
        "An exported configuration or tokenizer has content that is not in the job's code or files, such as a "
        "vocabulary or a mean from the member's data. Accept this only if it is not private.",
    ),
    Declaration(
        "export-saved-by-lepton",
        Outcome.REPAIRS,
        "A script does not save the job's result after its loop. The export uses `save_pretrained`, or else has the "
        "state dict.",
    ),
    Declaration(
        "export-script-failed",
        Outcome.INFORMS,
        "A script fails after its loop when it is run without training. The export still has the job's result.",
    ),
    Declaration(
        "export-weights-differ",
        Outcome.REPAIRS,
        "A script saves other weights than the job's result, such as a moving average or a locally fine-tuned model. "
        "Only `--all-files` exports that file.",
    ),
    Declaration(
        "few-scored-in-class",
        Outcome.STOPS,
        "A class has fewer than 10 examples here, so the AUC and F1 that an evaluation shares would be imprecise, and "
        "would describe those few examples. Use more data.",
    ),
    Declaration(
        "few-training-examples",
        Outcome.INFORMS,
        "The data of a script's draft has too few examples for a member to approve the job with it.",
    ),
    Declaration(
        "few-validation-examples",
        Outcome.DETAIL,
        "The data of a script's draft has too few validation examples to select the best model by itself. The other "
        "members may have enough.",
    ),
    Declaration(
        "files-not-sent",
        Outcome.INFORMS,
        "The script read files that the other members lack. Send those that it needs with `--file`.",
    ),
    Declaration(
        "kept-modules-unmatched",
        Outcome.INFORMS,
        "The modules in a script's `keep` are those of this member's last round, which may be later than the model's.",
    ),
    Declaration(
        "kept-modules-untrained",
        Outcome.STOPS,
        "This member has not trained the modules in the script's `keep`, so a score that uses them would not be the "
        "trained model's. Evaluate only at members that trained the model.",
    ),
    Declaration(
        "label-names-differ",
        Outcome.STOPS,
        "A script's model or data set numbers its classes differently here than in the proposal. Give the script one "
        "list of classes for all members, and draft the job again.",
    ),
    Declaration(
        "no-selection-metric",
        Outcome.INFORMS,
        "A script's `evaluate` returns no loss, so its draft cannot be proposed until you set `metric` in it.",
    ),
    Declaration(
        "pins-differ",
        Outcome.INFORMS,
        "This member has other versions of packages than the program pins. To use the pinned ones, install them in a "
        "virtual environment, and pass `--environment`.",
    ),
    Declaration(
        "pins-dropped",
        Outcome.INFORMS,
        "A job cannot record a requirement that is a URL or a path. Tell the other members what to install.",
    ),
    Declaration(
        "private-class-names",
        Outcome.STOPS,
        "A private script's draft would publish names of classes that may come from your data. Write the list of "
        "classes in the script.",
    ),
    Declaration(
        "private-label-names-differ",
        Outcome.INFORMS,
        "Like `label-names-differ`, in the approval of a private job. One row can add a class, and the other members "
        "would see a stop, so only the approver is told.",
    ),
    Declaration(
        "scores-unavailable",
        Outcome.INFORMS,
        "No participant of a finished evaluation has sent its scores. Try again when one is online.",
    ),
    Declaration(
        "script-configs",
        Outcome.DETAIL,
        "The participants receive the configs that Hydra read, which the draft lists among its files.",
    ),
    Declaration("script-ranks", Outcome.DETAIL, "A member with several `workers` runs the script on as many ranks."),
    Declaration("script-result", Outcome.DETAIL, "Says which round's model is the result of a script's job."),
    Declaration(
        "selection-not-evident",
        Outcome.INFORMS,
        "It is unknown whether higher or lower is better for a script's metrics, so a simulation or a practice run "
        "ends with the last round's model. Return a `loss`, or name a metric.",
    ),
    Declaration(
        "shared-table",
        Outcome.STOPS,
        "The members would average an embedding table that is not declared shared, and a row that one member trains "
        "shows its data to all. List it in the script's `exclude`, or declare it by accepting this in the draft.",
        subject="table",
    ),
    Declaration(
        "state-not-in-file",
        Outcome.STOPS,
        "A script's `evaluate` uses a module that the model file lacks, such as a moving average, so the score would "
        "not be the trained model's. Make that module part of the model.",
    ),
    Declaration(
        "tensors-averaged",
        Outcome.DETAIL,
        "Counts the tensors that the members average. Every participant receives the proposer's initial values.",
    ),
    Declaration(
        "tensors-excluded", Outcome.DETAIL, "Names the tensors that a script's `exclude` keeps at each member."
    ),
    Declaration("tensors-frozen", Outcome.DETAIL, "Frozen parameters are never sent, and must be the same everywhere."),
    Declaration(
        "tensors-not-averaged",
        Outcome.DETAIL,
        "Buffers that are integers, empty or infinite cannot be averaged, so they stay at each member.",
    ),
    Declaration(
        "variables-not-set",
        Outcome.INFORMS,
        "The code names environment variables that are set here, but not at other members. Put any value that is no "
        "secret in an argument or the config.",
    ),
    Declaration(
        "versions-unsupported",
        Outcome.INFORMS,
        "This member's environment for the program has a version of torch or NumPy, for example, with which Lepton "
        "is not tested.",
    ),
)
