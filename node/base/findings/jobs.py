"""The findings about jobs and their drafts."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration(
        "changes-unknown",
        Outcome.STOPS,
        "A job continues one that this member approved, but the approved terms or code are no longer available. "
        "Review it like a new job.",
    ),
    Declaration(
        "delta-too-large",
        Outcome.INFORMS,
        "A private job's δ is at least 1 / rows, which permits revealing whole rows. One row could trigger this, so "
        "it does not stop the approval. Ask for a smaller `delta`.",
    ),
    Declaration("draft-checkbox", Outcome.REPAIRS, "A draft reads the empty cells of a checkbox's column as no."),
    Declaration(
        "draft-dates",
        Outcome.DETAIL,
        "A column may have serial dates or placeholder dates. The draft's table of columns and its comments say so.",
    ),
    Declaration(
        "draft-fewer-categories",
        Outcome.REPAIRS,
        "To fit a recipe's size, a draft lists only the most common categories. The members add others.",
    ),
    Declaration(
        "draft-missing-codes",
        Outcome.REPAIRS,
        "A draft treats values such as 999 as missing. To keep one, draft again with `--real`.",
    ),
    Declaration(
        "draft-over-limit",
        Outcome.REPAIRS,
        "A table has more columns than a job or study can hold, so the draft leaves out the last ones. To choose "
        "others, edit the draft, or first drop columns with `lepton data convert`.",
    ),
    Declaration("draft-spellings", Outcome.REPAIRS, "How a draft reads categories that differ only in case."),
    Declaration("draft-unlabelled", Outcome.DETAIL, "Training will exclude the rows that have no label."),
    Declaration(
        "draft-without-typical",
        Outcome.INFORMS,
        "A wide draft has no room for `typical`, so approvals don't compare units. Agree on them with the members.",
    ),
    Declaration("earlier-outputs-deleted", Outcome.REPAIRS, "The files of an earlier attempt to approve were deleted."),
    Declaration(
        "ids-spelled-alike",
        Outcome.INFORMS,
        "Two ids of a private job's unit differ only in case or leading zeros, and count as two persons. One row could "
        "trigger this, so only the owner is told. If they are one person, write them alike.",
    ),
    Declaration("job-device", Outcome.DETAIL, "The device on which the job runs at this member."),
    Declaration("job-footprint", Outcome.DETAIL, "A large job's disk space and traffic. The review's summary has it."),
    Declaration("job-on-dask", Outcome.INFORMS, "The job runs on this member's Dask cluster, which sees the rows."),
    Declaration(
        "job-protects-rows",
        Outcome.INFORMS,
        "A drafted private job protects single rows, but a column looks like repeating ids. If they identify persons, "
        "set `unit` in `[privacy]`.",
    ),
    Declaration("job-start-traffic", Outcome.DETAIL, "The size of the initial model that the proposer sends."),
    Declaration("keep-until", Outcome.REPAIRS, "Members delete the files of a job or study after its `keep_until`."),
    Declaration(
        "label-restated",
        Outcome.REPAIRS,
        "A column restates the label, so the draft has it commented out. Uncomment it if it is known in advance.",
    ),
    Declaration(
        "local-tensors-sent",
        Outcome.STOPS,
        "A continued script would send tensors that stayed at this member in the job that it approved. Ask for a "
        "script that lists them in `exclude`.",
    ),
    Declaration(
        "masks-added",
        Outcome.REPAIRS,
        "A continued job has grown to three participants, so it gets secure aggregation.",
    ),
    Declaration(
        "masks-ruled-out",
        Outcome.INFORMS,
        "A setting, or the number of participants, leaves a proposed job without secure aggregation. Its approvers "
        "decide whether that is acceptable.",
    ),
    Declaration(
        "max-update-too-low",
        Outcome.STOPS,
        "`job check` found changes far above `max_update`, or many, which a secure or private job would clip. Raise "
        "`max_update`, or lower the learning rate.",
    ),
    Declaration(
        "metric-direction-corrected",
        Outcome.REPAIRS,
        "A stored job has the wrong direction for its metric. Its continuation has the right one.",
    ),
    Declaration(
        "model-may-outgrow-limit",
        Outcome.INFORMS,
        "Open columns enlarge the model when the job starts. If it then exceeds `egress.values_max`, this member stays "
        "out of the job.",
    ),
    Declaration(
        "model-untried",
        Outcome.STOPS,
        "A continued job changes a program's arguments or settings, but the program was not run to check that its "
        "model still fits. Give `--data` on the member's machine. If you accept this, the participants check it.",
    ),
    Declaration(
        "new-code-reads-state",
        Outcome.STOPS,
        "A continued script's code has changed, and would read the excluded layers and the `keep` state that the "
        "earlier one left at this member. Review the diff in `lepton job show`.",
    ),
    Declaration(
        "optimizer-state-missing",
        Outcome.STOPS,
        "A continued job's server optimizer would start from zero. Fetch its state with `lepton model restore`.",
    ),
    Declaration(
        "partition-changed",
        Outcome.STOPS,
        "A continued Flower app gets another partition, so it may validate on rows that the model has seen. Ask for "
        "a job with the earlier participants.",
    ),
    Declaration("privacy-terms-invalid", Outcome.REFUSES, "A job's privacy terms contradict each other. Refuse it."),
    Declaration("privacy-unit-chosen", Outcome.REPAIRS, "A private draft protects the persons of a repeating id."),
    Declaration(
        "private-file-shared",
        Outcome.STOPS,
        "Other members would receive a file of a program that a `.gitignore` excludes, or that looks like a secret. "
        "Remove it from the program, or accept that they can read it.",
        subject="file",
    ),
    Declaration(
        "private-weights-clipped",
        Outcome.INFORMS,
        "Private training clips most gradients, which cancels their weights. That depends on the rows, so only the "
        "owner is told. Lower the weights, or raise `max_grad_norm`.",
    ),
    Declaration(
        "protection-limited",
        Outcome.INFORMS,
        "What a job's protection cannot do with its terms, such as hide an update between two participants.",
    ),
    Declaration(
        "protection-weakened",
        Outcome.STOPS,
        "A continued job has weaker protection than the one that this member approved, such as no masks, fewer "
        "contributors, a larger ε or a later `keep_until`. Ask for a job with the earlier terms.",
    ),
    Declaration(
        "ranges-from-rows",
        Outcome.STOPS,
        "A private draft would take its ranges, categories and missing-value codes from the rows, and proposing it "
        "would publish them without noise. Draft it from a schema, or accept this and check them in the file.",
    ),
    Declaration(
        "robust-rule-unmasked",
        Outcome.INFORMS,
        "A robust rule must compare the updates, so the job cannot have secure aggregation.",
    ),
    Declaration(
        "scores-not-pooled",
        Outcome.DETAIL,
        "A job without secure aggregation cannot pool its metrics, so each member publishes a rounded score.",
    ),
    Declaration("setting-ignored", Outcome.REPAIRS, "A job file has a valid setting that this job cannot use."),
    Declaration(
        "shared-file-missing",
        Outcome.INFORMS,
        "The member that continues a job lacks one of its shared files, so each participant needs its own copy.",
    ),
    Declaration("trees-may-suit", Outcome.DETAIL, "On a large table, `--model trees` is often more accurate."),
    Declaration(
        "units-may-differ",
        Outcome.STOPS,
        "A column's unit in the schema differs from the expected one, and Lepton knows no conversion. Convert the "
        "column, or accept that both are the same unit.",
        subject="column",
    ),
    Declaration(
        "update-clipped",
        Outcome.INFORMS,
        "A round's update exceeded its range, and was clipped, because the round cannot wait. Raise `max_update`, or "
        "lower the learning rate.",
    ),
    Declaration(
        "update-underflows",
        Outcome.DETAIL,
        "Most changes of a tensor are below the resolution of a secure or private job, as in rows of an embedding "
        "that barely train. If the model does not learn, raise the learning rate.",
    ),
    Declaration(
        "updates-unmasked",
        Outcome.STOPS,
        "A job has three or more participants, but neither secure aggregation nor a robust rule, so they see parts of "
        "each other's updates. Ask for a job with `secure = true`.",
    ),
)
