"""What a column's name says about its values. Drafts from the catalog have only names, and run without pyarrow."""

import re
from collections.abc import Sequence
from typing import Final

NUMBER_WORDS: Final = frozenset({"no", "nr", "nbr", "num", "number", "key", "code"})
_COUNT_WORDS: Final = frozenset({"n", "num", "number", "count", "cnt", "qty", "quantity"})
MEASUREMENT_WORDS: Final = frozenset(
    {"mg", "mmol", "dl", "ml", "kg", "cm", "mmhg", "amount", "amnt", "chol", "cholesterol"}
)
_QUANTITY_WORDS: Final = MEASUREMENT_WORDS | {
    *("amt", "price", "cost", "costs", "value", "total", "sum", "balance", "income", "salary", "revenue", "sales"),
    *("turnover", "profit", "assets", "liabilities", "budget", "gdp", "cap", "population", "volume", "area", "size"),
    *("usd", "eur", "gbp", "jpy", "cny", "krw", "idr", "inr", "vnd", "cents", "bytes", "seconds", "ms", "score"),
    *("dose", "level", "grade", "weight", "height", "age", "years", "months", "days", "hours", "rate", "ratio"),
}

ID_PATTERN = "(id|uid|uuid|guid|identifier)"
_SUFFIX = f"({ID_PATTERN}|no|nr|nbr|num|number|nummer|key|code|hash|ref|pseudonym)"
_SUBJECTS = (
    "(patient|patienten|paciente|pat|pt|subject|subj|usubj|participant|person|individual|respondent|proband|bene"
    "|beneficiary|customer|cust|kunden|client|cliente|borrower|applicant|cardholder|policyholder|student|pupil|child|donor)"
)
_ROLES = "(member|user|employee|emp|worker|driver|player|account|acct|household)"
_NAMES: Final = (
    f"(.* )?({_SUBJECTS} ?{_SUFFIX}|mrn|ssn|pid|seqn|eid|(nhs|medical record|social security) {_SUFFIX})",
    f"{ID_PATTERN} ?{_SUBJECTS}|(patient|subject|participant|person|individual|respondent|customer|client|student)",
    f"(.* )?{_ROLES} ?{_SUFFIX}|{ID_PATTERN} ?{_ROLES}|member|user|employee",
    ID_PATTERN,
    f"record ?{ID_PATTERN}",
)
"""The likeliest first: beside a `patient_id`, a `user_id` names the person who entered the row."""


def name_words(name: str) -> list[str]:
    """The lower-case words of a name in snake case, camel case or plain text, without digits."""
    return re.findall(r"[^\W\d_]+", re.sub("(?<=[a-z])(?=[A-Z])", " ", name).lower())


def is_named_as_quantity(name: str) -> bool:
    """Whether the name is like `dose_mg`, `total_assets` or `num_children`."""
    words = name_words(name)
    return is_named_as_count(name) or bool(_QUANTITY_WORDS.intersection(words[-1:])) or words[:1] == ["total"]


def is_named_as_count(name: str) -> bool:
    """Whether the name is like `num_children`, `number_of_visits` or `visit_count`."""
    words = name_words(name)
    return bool(words) and (words[0] in _COUNT_WORDS or words[-1] in _COUNT_WORDS - NUMBER_WORDS)


def named_like_person_ids(names: Sequence[str]) -> list[str]:
    """Those of the names that may stand for person ids, the likeliest first."""
    spelled = {name: " ".join(name_words(name)) for name in names}
    return list(dict.fromkeys(name for pattern in _NAMES for name in names if re.fullmatch(pattern, spelled[name])))


def is_named_as_subject_id(name: str) -> bool:
    """Whether the name is like `patient_id` or `mrn`, rather than `user_id` or `id`."""
    return any(re.fullmatch(pattern, " ".join(name_words(name))) for pattern in _NAMES[:2])
