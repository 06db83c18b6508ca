"""The client names each cause of a rejection, and accepts exactly what the contracts accept."""

from dataclasses import replace

import pytest

from node.app.authoring.files.checks import compute, data
from node.app.authoring.files.checks.rules import rules_problems
from node.base.types import Digest, OrgId
from node.ledger.contracts import access, agreements, resources, rules, schemas, sharing, tasks
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.resources import Amount, Bandwidth
from node.testing.contract_bench import ContractBench

ZERO = Digest(bytes(32))
YEAR_MS = 366 * 24 * 3_600_000
COLUMN = schemas.SchemaColumn("age", "integer", "", None, None, (), "", True, False)
ALLOW = rules.Line("true", rules.Outcome.ALLOW, "")


def names(count):
    return tuple(f"n{number:04}" for number in range(count))


def bench_of(contract):
    bench = ContractBench(contract, ("ada", "bob"))
    for org in ("ada", "bob"):
        bench.call(org, "register", sharing.Register("rows", ZERO), contract=sharing.SHARING)
    return bench


def assert_agree(problems, expected, bench, method, call):
    """The client's first problem has the expected text and the contract rejects the call, or both accept it."""
    problem = next(iter(problems), None)
    if expected is None:
        assert problem is None
        bench.call("ada", method, call)
    else:
        assert expected in problem
        with pytest.raises(Rejected):
            bench.call("ada", method, call)


def with_column(**changes):
    return {"columns": (replace(COLUMN, **changes),)}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"about": "x" * 500, "columns": tuple(replace(COLUMN, name=name) for name in names(512))}, None),
        (with_column(name="x" * 128, least="-5", most="-5", categories=("-5",)), None),
        (with_column(type="text", categories=names(1024)), None),
        (with_column(type="number", least="9.5", most="10"), None),
        ({"name": "-a"}, "'-a' is not a valid schema name"),
        ({"about": "x" * 501}, "`about` has 501 characters; the limit is 500"),
        ({"about": "a\nb"}, "`about` contains a line break"),
        ({"about": "a\u202eb"}, "`about` contains the control character U+202E"),
        ({"columns": ()}, "the schema has no columns"),
        ({"columns": tuple(replace(COLUMN, name=name) for name in names(513))}, "513 columns; the limit is 512"),
        ({"columns": (COLUMN, COLUMN)}, "the column 'age' appears 2 times"),
        (with_column(name=""), "column 1 (''): `name` is empty"),
        (with_column(unit="x" * 129), "`unit` has 129 characters"),
        (with_column(meaning="\t"), "`meaning` contains the control character U+0009"),
        (with_column(type="int"), "'int' is not a type"),
        (with_column(type="text", most="1"), "`most` applies only to integer and number columns"),
        (with_column(least="0.5", most="1"), "`least` must be an integer of at most 18 digits, not '0.5'"),
        (with_column(type="number", least="1" * 41), "`least` must have at most 40 decimal digits"),
        (with_column(least="10", most="9"), "`least` (10) is greater than `most` (9)"),
        (with_column(type="date", categories=("a",)), "`categories` applies only to text and integer columns"),
        (with_column(type="text", categories=names(1025)), "1,025 categories; the limit is 1,024"),
        (with_column(categories=("1", "1")), "the category '1' appears 2 times"),
        (with_column(type="text", categories=("a", "")), "category 2 is empty"),
        (with_column(categories=("one",)), "the category 'one' is not an integer"),
    ],
)
def test_schema(changes, expected):
    call = replace(schemas.Register("visits", "", (COLUMN,)), **changes)

    assert_agree(data.schema_problems(call), expected, bench_of(schemas.SCHEMAS), "register", call)


@pytest.mark.parametrize(
    ("label", "purpose", "column", "expected"),
    [
        ("x" * 500, "a\nb", "x" * 200, None),
        ("x" * 501, "", "a", "the label has 501 characters"),
        ("", "a\rb", "a", "the purpose contains the control character U+000D"),
        ("", "", "x" * 201, "the name of column 1 has 201 characters"),
    ],
)
def test_description(label, purpose, column, expected):
    columns = (sharing.Column(column, ""),)
    call = sharing.Register("new", ZERO, sharing.Description("csv", label, purpose, 1, 1, columns, None))
    problems = data.description_problems(label, purpose, columns)

    assert_agree(problems, expected, bench_of(sharing.SHARING), "register", call)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"title": "x" * 200, "purposes": names(16), "conditions": "\n" * 8000}, None),
        ({"title": ""}, "the title is empty"),
        ({"parties": ("ada",)}, "no other party"),
        ({"parties": ("ada", *names(64))}, "65 parties; the limit is 64"),
        ({"data": ()}, "no data sets"),
        ({"data": ("ada/Rows",)}, "'ada/Rows' is not a valid data set name"),
        ({"data": ("cid/rows",)}, "cid owns cid/rows, so it must be a party"),
        ({"purposes": names(17)}, "17 purposes; the limit is 16"),
        ({"purposes": ("",)}, "the purpose '' is empty"),
        ({"operations": ()}, "no operations"),
        ({"conditions": "x" * 8001}, "8,001 characters"),
        ({"expires_ms": 0}, "1970-01-01T00:00:00Z is in the past"),
        ({"expires_ms": 300 * YEAR_MS}, "more than 100 years away"),
    ],
)
def test_agreement(changes, expected):
    bench, parties, operations = bench_of(agreements.AGREEMENTS), ("ada", "bob"), (agreements.Operation.TRAIN,)
    terms = agreements.Terms("t", parties, ("ada/rows",), ("research",), operations, 0, "")
    terms = replace(terms, **{"expires_ms": bench.time_ms + YEAR_MS, **changes})

    assert_agree(data.agreement_problems(terms, bench.time_ms), expected, bench, "draft", terms)


@pytest.mark.parametrize(
    ("purpose", "message", "expected"),
    [
        ("x" * 200, "\n" * 1000, None),
        ("", "", "the purpose is empty"),
        ("x" * 201, "", "the purpose has 201 characters"),
        ("a", "x" * 1001, "the message has 1,001 characters"),
    ],
)
def test_access_request(purpose, message, expected):
    call = access.Ask("bob/rows", purpose, agreements.Operation.TRAIN, None, message)

    assert_agree(data.request_problems(call), expected, bench_of(access.ACCESS), "request", call)


@pytest.mark.parametrize(
    ("changes", "bandwidth", "expected"),
    [
        ({"length_ms_max": YEAR_MS, "orgs": names(64)}, Bandwidth(10, 10), None),
        ({"total": Amount(), "length_ms_max": 0}, None, None),
        ({"total": Amount()}, Bandwidth(10, 10), "bandwidth is offered together with cores or storage"),
        ({"total": Amount(1 << 41, 1000)}, None, "`cpu` is 2,199,023,255,552; the limit is"),
        ({"most": Amount(1, 2000)}, None, "`memory` is 2,000 MB for one lease but only 1,000 MB in total"),
        ({"length_ms_max": 0}, None, "`longest` must be longer than 0 s"),
        ({"length_ms_max": YEAR_MS + 1}, None, "`longest` is longer than the limit of 366 days"),
        ({"orgs": tuple(map(OrgId, names(65)))}, None, "`for` has 65 organisations"),
        ({}, Bandwidth(10, 20), "`bandwidth` is 20 Mbit/s for one lease but only 10 Mbit/s"),
    ],
)
def test_offer(changes, bandwidth, expected):
    offer = replace(resources.Offer(Amount(1, 1000), Amount(1, 1000), 1), **changes)
    call = ("offer-with-bandwidth", resources.OfferBandwidth(offer, bandwidth)) if bandwidth else ("offer", offer)

    assert_agree(compute.offer_problems(offer, bandwidth), expected, bench_of(resources.RESOURCES), *call)


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (resources.Apply(Amount(storage_mb=1), YEAR_MS, YEAR_MS), None),
        (resources.Apply(Amount(), 1, 1), "the lease asks for nothing"),
        (resources.Apply(Amount(gpu=1 << 41), 1, 1), "`gpu` is"),
        (resources.Apply(Amount(1), 0, 1), "the lease must be longer than 0 s"),
        (resources.Apply(Amount(1), 1, YEAR_MS + 1), "the waiting time is longer than"),
    ],
)
def test_lease(call, expected):
    assert_agree(compute.lease_problems(call), expected, bench_of(resources.RESOURCES), "apply", call)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"name": "x" * 100, "purpose": "x" * 200, "run_at_most_ms": YEAR_MS}, None),
        ({"name": "x" * 101}, "`name` has 101 characters"),
        ({"purpose": "a\nb"}, "`purpose` contains a line break"),
        ({"needs": Amount(1, 1 << 41)}, "`memory` is"),
        ({"start_within_ms": 0}, "`start_within` must be longer than 0 s"),
        ({"run_at_most_ms": YEAR_MS + 1}, "`run_at_most` is longer than"),
        ({"items": 65, "sources": tuple(tasks.Source(f"ada/{name}", None) for name in names(65))}, "65 data sets"),
        ({"items": 2, "sources": (tasks.Source("ada/rows", None),) * 2}, "the data set 'ada/rows' appears 2 times"),
    ],
)
def test_task(changes, expected):
    terms = replace(tasks.Propose("t", ZERO, ZERO, 1, (), "", Amount(1, 1), 1, 1), **changes)

    assert_agree(compute.task_problems(terms), expected, bench_of(tasks.TASKS), "propose", terms)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"lines": (ALLOW,) * 64, "dates": tuple(rules.Date(name, 0) for name in names(16))}, None),
        ({"name": "A"}, "'A' is not a valid contract name"),
        ({"data": names(65)}, "65 data sets"),
        ({"data": ("rows", "rows")}, "the data set 'rows' appears 2 times"),
        ({"data": ("ada/rows",)}, "without its owner"),
        ({"data": ("Rows",)}, "'Rows' is not a valid data set name"),
        ({"dates": tuple(rules.Date(name, 0) for name in names(17))}, "17 dates"),
        ({"dates": (rules.Date("1st", 0),)}, "'1st' is not a valid date name"),
        ({"dates": (rules.Date("opening", -1),)}, "the date opening is before 1970"),
        ({"lines": (ALLOW,) * 65}, "65 rules"),
        ({"lines": (ALLOW, replace(ALLOW, words="x" * 201))}, "`words` of rule 2 has 201 characters"),
        ({"otherwise": rules.Otherwise(rules.Outcome.REFUSE, "\n")}, "`words` of [otherwise] contains a line break"),
    ],
)
def test_access_rules(changes, expected):
    rule_set = rules.RuleSet("c", ("rows",), (), (ALLOW,), rules.Otherwise(rules.Outcome.REFUSE, ""))
    rule_set = replace(rule_set, **changes)
    problems = (message for _, message in rules_problems(rule_set))

    assert_agree(problems, expected, bench_of(rules.RULES), "deploy", rules.Deploy(rule_set))
