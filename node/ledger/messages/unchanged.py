"""The reasons that a user can run into, and that need no other wording. The dashboard translates them too."""

from typing import Final

UNCHANGED: Final = (
    (
        "{data} may serve only work among the parties and beneficiaries of {source} ({names}), not {outsiders}. "
        "Propose the work among those members, or ask {owner} for terms that name the others."
    ),
    "Nothing was fetched under this grant.",
    "The grant is still in force; cancel it first.",
    "The grant does not cover version {version}. Choose from: {versions}.",
    (
        "The grant does not cover version {version}, which has the further column {column}. To extend it, the owner"
        " repeats: lepton agreement sign ID --grant"
    ),
    "A grant for {operation} does not allow fetching the data set; request download or train.",
    "The grant has expired. Request access again.",
    "The owner has removed this data set. Ask again once it has a new version.",
    "Give the purpose in one line of 1 to {n} characters.",
    "Give the reason in one line of at most {n} characters.",
    "The same request already waits for the owner: {id}.",
    "This request can be granted only for: {operations}.",
    "The grant's end must be in the future, and at most 100 years away.",
    "The agreement does not let {orgs} benefit.",
    "The recipient is not a member of this network.",
    "The recipient is no longer a member of this network.",
    "Only an agreement that names its recipients can grant without a request.",
    "The recipient already has this grant.",
    "The recipient has {n} open requests for this data set; end one first.",
    "The agreement gives access only to: {orgs}.",
    "The agreement allows only: {operations}.",
    "The beneficiaries must include the owner and the requester.",
    "The agreement does not cover version {version}.",
    "The data set has no version {version}. Its latest version is {latest}.",
    "{org} withdrew from the agreement; draft a new one.",
    "The agreement has expired; draft a new one.",
    "The agreement is not in force: {org} has yet to sign it.",
    "{org} has withdrawn, which ended the agreement.",
    "Only the owner of the data set may do this.",
    "The partner is not a member of this network.",
    "You have already approved this linkage.",
    "You have already approved this linkage. Stop it instead.",
    "Only the two members of a linkage decide on it.",
    "This linkage was refused or stopped. Propose a new one.",
    "A key of this card was revoked; the organisation needs a new card.",
    (
        "{data} has a privacy budget, so its rows stay with its owner unless the owner runs: lepton privacy "
        "release-key {name} --to {org}"
    ),
    "{data} has a privacy budget, so only jobs with [privacy] may train on it.",
    "The job would overdraw the privacy budget; see: lepton privacy show {data}",
    "The job's privacy unit differs from the budget's; see: lepton privacy show {data}",
    "{data} got a privacy budget after this job was approved; propose a new, private job.",
    "{data} has a privacy budget, so train on only one of its versions.",
    (
        "A private study needs one registered data set with a privacy budget. Run `lepton data add` and `lepton "
        "privacy budget`, then approve with --dataset NAME."
    ),
    "{data} has no privacy budget. Its owner can run: lepton privacy budget {arguments}",
    "The study's privacy unit differs from the budget's; see: lepton privacy show {data}",
    "{org} has approved the study with this data set. Use other data.",
    "Only a data owner or {org}, who proposed it, can end this study.",
    "Only a data owner of the study can allow queries without it.",
    "Only the study's data owners approve or refuse it. An analyst has nothing to do.",
    "You have approved this study. To change your data, amend it; to end it, withdraw.",
    "Only a study's proposer, data owners and analysts can amend it.",
    "Study {id} has replaced this study. Amend that one.",
    "Study {id} has replaced this study. Use that one.",
    "The study has ended ({reason}). To continue, run: lepton study amend {id}",
    "The study has expired. To continue, run: lepton study amend {id}",
    "The offer is empty. Add cores or storage.",
    "Offer bandwidth together with cores or storage.",
    "The limit per member must not be negative or exceed the total.",
    "Offer at least {n} Mbit/s, and for one lease no more than in total.",
    "Ask for at least {n} Mbit/s.",
    "An organisation has at most {n} contracts; upgrade one.",
    "A contract has at most {n} versions; deploy another one.",
    "only {org}, who proposed the job, can start it early",
    "the job is {state}; only a proposed job can be started",
    "the job is {state}; only a proposed job can be withdrawn",
    "the job's terms need {needed} members' approvals, and it has {count}",
    (
        "the job's terms require every participant's approval; withdraw it, and propose it again with start_with or"
        " with fewer participants"
    ),
    "only a query's analyst and data owners can end it",
    "the query is {state}, so there is nothing to end",
    "the query has waited less than ten minutes; to end it now, refuse or leave it",
)
"""`{name}` stands for a value."""
