"""What remains after a stop, an opt-out or a deletion. Ending access never waits, so only a deletion can stop."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration(
        "copies-expose-excluded",
        Outcome.INFORMS,
        "A member has a version from before an opt-out. It gets the replacement only if you accept `shows-who-left`.",
    ),
    Declaration(
        "data-set-paused",
        Outcome.INFORMS,
        "A data set is paused after a restore, until you repeat the opt-outs since the backup.",
    ),
    Declaration("derived-use-remains", Outcome.INFORMS, "A permit for a derived data set is still in force."),
    Declaration(
        "derived-version-remains",
        Outcome.INFORMS,
        "A derived data set that shares rows with the removed one stays in the vault.",
    ),
    Declaration(
        "exclusion-pending",
        Outcome.INFORMS,
        "An opt-out is in force here, but its new version is not on the ledger yet.",
    ),
    Declaration(
        "exported-file-remains", Outcome.INFORMS, "A version was exported to a file, which you must delete yourself."
    ),
    Declaration(
        "fetched-data-remains",
        Outcome.INFORMS,
        "A recipient can go on using what it has fetched, until its grant ends.",
    ),
    Declaration(
        "grant-outside-agreement", Outcome.INFORMS, "A grant outlives an agreement, because it does not rest on it."
    ),
    Declaration(
        "id-may-have-changed",
        Outcome.INFORMS,
        "A derived data set comes from a version in which some excluded ids were not found.",
    ),
    Declaration(
        "ids-elsewhere",
        Outcome.INFORMS,
        "Another data set has some of the excluded ids. It is paused until you exclude them there too, or resume it.",
    ),
    Declaration("ids-missing", Outcome.INFORMS, "Rows without an id cannot be matched with an opt-out, and stay."),
    Declaration("ids-resemble-excluded", Outcome.INFORMS, "Some ids resemble excluded ones, and stay."),
    Declaration(
        "ids-respelled",
        Outcome.INFORMS,
        "Some excluded ids have other spellings, which count as other persons and stay.",
    ),
    Declaration(
        "ids-share-record", Outcome.INFORMS, "Some ids are in the same REDCap records as excluded ones, and stay."
    ),
    Declaration("ids-unchecked", Outcome.INFORMS, "A column could not be checked for excluded ids."),
    Declaration(
        "ids-unmatched", Outcome.INFORMS, "No row has some of the excluded ids. They are kept out of later versions."
    ),
    Declaration(
        "job-has-copy",
        Outcome.INFORMS,
        "A job shares a copy of the data set as a file, which its participants may have received.",
    ),
    Declaration(
        "keyed-grant-revoked",
        Outcome.INFORMS,
        "A stop also revokes a grant on the ledger, because its recipient holds a key.",
    ),
    Declaration(
        "no-id-matches", Outcome.INFORMS, "No row has any of the excluded ids, so the column or the list may be wrong."
    ),
    Declaration(
        "nothing-to-withdraw",
        Outcome.INFORMS,
        "This member's ledger has nothing that the withdrawal takes back. It is stored anyway.",
    ),
    Declaration(
        "removal-keeps-derived",
        Outcome.STOPS,
        "Derived versions have rows of the version to delete. Pass `--with-derived` to delete them too, or accept this "
        "to keep them.",
    ),
    Declaration(
        "replica-holder-gone",
        Outcome.INFORMS,
        "The holder of a replica is no longer a member, so ask it to delete the replica.",
    ),
    Declaration(
        "replicas-still-served", Outcome.INFORMS, "Replicas of a version with the excluded persons are still served."
    ),
    Declaration("rows-remain", Outcome.INFORMS, "A recipient keeps another grant for the data set."),
    Declaration(
        "ruled-versions-remain", Outcome.INFORMS, "A recipient keeps a grant for the versions that your rule allows."
    ),
    Declaration(
        "task-has-copy",
        Outcome.INFORMS,
        "A task was given a copy of the data set as a file, which its lenders have received.",
    ),
    Declaration(
        "version-not-replaced", Outcome.INFORMS, "A version cannot be written again without the excluded persons."
    ),
    Declaration(
        "version-paused",
        Outcome.INFORMS,
        "A version is paused, because it cannot be searched for the excluded persons.",
    ),
    Declaration(
        "version-unregistered", Outcome.INFORMS, "The version without the excluded persons still has to be registered."
    ),
    Declaration("versions-remain", Outcome.INFORMS, "A recipient keeps a grant for other versions of the data set."),
)
