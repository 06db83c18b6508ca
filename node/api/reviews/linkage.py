"""The review of a linkage: how this member's ids were read, and who learns what."""

from node.api.reviews.summary import LABELS
from node.api.session import Question, Review
from node.app.text.timestamps import until_text
from node.app.text.words import word
from node.base.messages import Message
from node.edge.rpc.linkage_shapes import LinkageOptions, LinkageProposal, LinkageReview, LinkageSummary


def linkage_question(
    org: str, terms: LinkageProposal, linkage: LinkageSummary | None, options: LinkageOptions, read: LinkageReview
) -> Question:
    """The confirmation of an approval by `org`, or of its proposal if `linkage` is None."""
    proposer = org if linkage is None else linkage["proposer"]
    review = linkage_review(org, proposer, terms, options, read)
    words = Message.of("Propose this linkage to {org}, and run it on your data?", org=terms["partner"])
    published: tuple[tuple[str, str], ...] = (
        ("partner", terms["partner"]),
        ("purpose", word(terms["purpose"])),
        ("id", id_text(terms)),
        ("description", terms["description"]),
    )
    if linkage is not None:
        words = Message.of("Approve linkage {id}, and run it on your data?", id=linkage["id"][:8])
        published = (("linkage", linkage["id"]), ("approved by", org))
    notes = (*(text for _, text in review.summary[2:]), *review.warnings)
    return Question(published, words=words, notes=notes, review=review, parties=(proposer, terms["partner"]))


def linkage_review(
    org: str, proposer: str, terms: LinkageProposal, options: LinkageOptions, read: LinkageReview
) -> Review:
    """What an approver at `org` reads."""
    peer = terms["partner"] if org == proposer else proposer
    texts = (
        [proposer],
        [word(terms["purpose"]) + (terms["description"] and f": {terms['description']}")],
        [*_data(terms, options, read), *_new_data_set(terms["purpose"], options)],
        [Message.note("linkage-leaves", "Your ids, blinded with a one-time key. No other column leaves.")],
        who_learns(terms["purpose"], proposer, terms["partner"]),
        [_until(peer, options, read)],
        [
            *_risks(terms["purpose"], peer, options["ids_max"], is_proposer=org == proposer),
            *_confirmed(options),
            *_quota_advice(peer, read),
        ],
    )
    summary = tuple((label, Message(" ").join(parts)) for label, parts in zip(LABELS, texts, strict=True))
    warnings = (*read["notes"], *_warnings(terms["purpose"], options, peer), *_new_version(options, read))
    details = (("Read as", ", ".join(options.get("read_as", ())) or "-"),)
    return Review(
        Message.of("Linkage of {proposer} and {partner}", proposer=proposer, partner=terms["partner"]),
        summary,
        warnings,
        details,
    )


def who_learns(purpose: str, proposer: str, partner: str) -> list[str]:
    """What a linkage reveals if both daemons follow the protocol."""
    results = {
        "count": Message.note("linkage-learns-count", "{org} learns how many persons both have.", org=proposer),
        "deduplicate": Message.note(
            "linkage-learns-which",
            "{org} learns which of its persons {partner} has too.",
            org=proposer,
            partner=partner,
        ),
        "match": Message.note("linkage-learns-both", "Both learn which of their persons the other has too."),
    }
    sizes = Message.note("linkage-sizes", "Each learns the size of the other's list. A relay can learn both sizes.")
    timing = Message.note("linkage-timing", "From timing, any member may be able to estimate how many are shared.")
    if purpose == "count":
        return [results[purpose], sizes, timing]
    published = {
        "deduplicate": Message.note(
            "linkage-deduplicated-seen",
            "All members see whether any row remains, and the new data set's name, columns, types, format and size. "
            "It is padded to its source's size, but its format and size can still depend on which rows remain, and on "
            "their values.",
        ),
        "match": Message.note(
            "linkage-matched-seen",
            "All members see whether anyone is shared, and each new data set's name, columns, types and size. The "
            "types and size describe those columns of the whole source, not the shared persons.",
        ),
    }
    label = Message.note("linkage-label-seen", "It also shows its source's label and purpose.")
    reused = Message.note(
        "linkage-reuse-seen",
        "If you join it or link it again, the sizes and types that others then see can reveal how many and which "
        "persons are shared, and their values.",
    )
    opt_out = Message.note(
        "linkage-opt-out-seen",
        "A later opt-out adds a public version of the new data set only if the person is in it. So a member that "
        "knows who opted out learns whether that person is shared, and one that knows who is in it can learn who "
        "opted out.",
    )
    return [results[purpose], sizes, timing, published[purpose], label, reused, opt_out]


def id_text(terms: LinkageProposal) -> str:
    """Such as `surname (text), born (date)`."""
    return Message(", ").join(_with_kind(field["label"], field["kind"]) for field in terms["fields"])


def _with_kind(name: str, kind: str) -> str:
    return Message(f"{name} (", word(kind), ")")


def _until(peer: str, options: LinkageOptions, read: LinkageReview) -> str:
    if (until_ms := read.get("repeats_until_ms")) is None:
        return Message.note("linkage-until", "It runs once. Either member can stop it, but what was learned stays.")
    return Message.note(
        "linkage-repeats-until",
        "Until {until}, while agreement {agreement} is in force, your daemon approves each repeat by {org} without a "
        "person, with the same columns of your data set's latest version. All runs with these terms, even earlier ones "
        "under such an approval, share the quota of {ids_max:,} ids. An opt-out or a restore pauses this.",
        until=until_text(until_ms),
        agreement=options["repeat_under"][:8],
        org=peer,
        ids_max=options["ids_max"],
    )


def _data(terms: LinkageProposal, options: LinkageOptions, read: LinkageReview) -> list[str]:
    columns = []
    for column, field in zip(options["id_columns"], terms["fields"], strict=True):
        name = column if column == field["label"] else f"{column} = {field['label']}"
        columns.append(_with_kind(name, field["kind"]))
    return [
        Message.note(
            "review-data-version", "{data}, version {version}.", data=read["data_set"], version=read["version"]
        ),
        Message.note("linkage-id", "Id: {columns}.", columns=Message(", ").join(columns)),
        Message.note(
            "linkage-ids-read",
            "Rows: {rows:,}. Usable ids: {ids:,}. Blank: {missing:,}. Repeated: {repeated:,}.",
            rows=read["rows"],
            ids=read["ids"],
            missing=read["missing"],
            repeated=read["repeated"],
        ),
        *(
            Message.note("linkage-shapes", "Shapes of {column}: {counts}.", column=column, counts=counts)
            for column, counts in read.get("shapes", {}).items()
        ),
        Message.note(
            "linkage-review-reveals",
            "Any one of your approvers can get these counts for any columns, and can infer a person's values from "
            "them.",
        ),
    ]


def _new_data_set(purpose: str, options: LinkageOptions) -> list[str]:
    if not (name := options.get("name")):
        return []
    if purpose == "deduplicate":
        return [Message.note("linkage-stores-others", "You get {name}, without the shared persons.", name=name)]
    if not (columns := ", ".join(options.get("columns", ()))):
        return [Message.note("linkage-stores-keys", "You get {name}, with only the shared persons' keys.", name=name)]
    return [
        Message.note(
            "linkage-stores-shared",
            "You get {name}, with the shared persons' keys and: {columns}.",
            name=name,
            columns=columns,
        )
    ]


def _risks(purpose: str, peer: str, ids_max: int, *, is_proposer: bool) -> list[str]:
    restore = Message.note(
        "linkage-restore-forgets",
        "If you restore a backup and approve again, the ids tested since that backup no longer count against this "
        "limit.",
    )
    again = Message.note(
        "linkage-runs-compared",
        "If you approve or link again after your data has changed, {org} can compare the two runs, and learn who was "
        "added or opted out.",
        org=peer,
    )
    return [_guessing(purpose, peer, ids_max), *_falsifying(purpose, is_proposer=is_proposer), restore, again]


def _quota_advice(peer: str, read: LinkageReview) -> list[str]:
    advice = Message.note(
        "linkage-quota-advice",
        "The recommended quota is twice the size of {org}'s list, which allows one retry. Ask for that size.",
        org=peer,
    )
    if not (ids := read.get("peer_ids_before")):
        return [advice]
    before = Message.note(
        "linkage-quota-before", "Last time it was {ids:,}, which suggests a quota of {quota:,}.", ids=ids, quota=2 * ids
    )
    return [advice, before]


def _new_version(options: LinkageOptions, read: LinkageReview) -> list[str]:
    if not read.get("adds_version"):
        return []
    return [
        Message.finding(
            "linkage-adds-version",
            "This adds a version to {name}. Its agreements and grants cover that version too, unless they are limited "
            "to others.",
            name=options["name"],
        )
    ]


def _guessing(purpose: str, peer: str, ids_max: int) -> str:
    if purpose == "count":
        return Message.note(
            "linkage-guessing-count",
            "With a modified daemon, {org} can test any {ids_max:,} guessed ids against your list, and turn a count "
            "into the list of shared persons.",
            org=peer,
            ids_max=ids_max,
        )
    return Message.note(
        "linkage-guessing",
        "With a modified daemon, {org} can test any {ids_max:,} guessed ids against your list.",
        org=peer,
        ids_max=ids_max,
    )


def _confirmed(options: LinkageOptions) -> list[str]:
    """The proposer may name a diagnosis as a part of the id."""
    if len(options["id_columns"]) == 1:
        return []
    return [Message.note("linkage-confirms-values", "A correct guess confirms the person's value in each id column.")]


def _falsifying(purpose: str, *, is_proposer: bool) -> list[str]:
    if purpose == "match":
        return [
            Message.note(
                "linkage-falsifies-match",
                "It can also falsify the result, and choose which of the persons that it guesses are matched. That "
                "decides whom a study or job on the new data set describes.",
            )
        ]
    if not is_proposer:
        return []  # This member gets no result.
    if purpose == "count":
        return [Message.note("linkage-falsifies-count", "It can also falsify the count.")]
    return [
        Message.note(
            "linkage-falsifies-removal",
            "It can also falsify the result, and choose which of the persons that it guesses are removed, even all.",
        )
    ]


def _warnings(purpose: str, options: LinkageOptions, peer: str) -> list[str]:
    if purpose == "deduplicate":
        return [
            Message.finding(
                "linkage-differencing",
                "Comparing a study before and after deduplication reveals the removed rows, and so who is shared. "
                "A member that is granted the new data set can measure the total length of those rows.",
            )
        ]
    if purpose != "match":
        return []
    if not options.get("columns"):
        return [Message.finding("linkage-no-columns", "You chose no columns, so your new data set has only keys.")]
    return [
        Message.finding(
            "linkage-grant-shares-rows",
            "With a grant for {name}, {org} gets those rows, and knows whose they are.",
            name=options["name"],
            org=peer,
        )
    ]
