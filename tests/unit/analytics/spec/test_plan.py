"""Plans and conditions as hostile input."""

import pytest

from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import Condition, parse_condition
from node.analytics.spec.plan import PLAN_BYTES_MAX, decode_plan, encode_plan, parse_plan
from tests.tools.site_tables import NUMERIC, levels, plan_of

COLUMNS = {"Größe (cm)": NUMERIC | {"cuts": [-0.0, 2]}, "cholesterol_mg_dl": NUMERIC, "sex": levels("F", "M")}
PLAN = plan_of(COLUMNS, tall={"where": ["Größe (cm) >= 180"]})
ENCODED = (
    '{"columns":{"Größe (cm)":{"kind":"numeric","cuts":[0.0,2.0]},"cholesterol_mg_dl":{"kind":"numeric"},'
    '"sex":{"kind":"categorical","levels":["F","M"]}},"cohorts":{"all":{},"tall":{"where":["Größe (cm) >= 180"]}}}'
).encode()


def test_encoding_is_stable():
    assert encode_plan(PLAN) == ENCODED
    assert decode_plan(ENCODED) == PLAN


@pytest.mark.parametrize(
    "encoded",
    [
        b"",
        b"[]",
        b"\xff",
        b"[" * 50_000,
        b"9" * 50_000,
        b" " * (PLAN_BYTES_MAX + 1),
        ENCODED + b" ",
        ENCODED.replace(b"{", b'{"k":5,', 1),
        ENCODED.replace(b"{", b'{"columns":{},', 1),
        ENCODED.replace(b"0.0", b"NaN"),
        ENCODED.replace(b"0.0", b"9" * 400),
        ENCODED.replace(b"tall", rb"\ud800"),
        ENCODED.replace(b'"F"', rb'"\ud800"'),
        ENCODED.replace(b"where", rb"\u001b[2J"),
    ],
    ids=range(14),
)
def test_decoding_rejects_everything_but_the_canonical_form(encoded):
    with pytest.raises(AnalyticsError, match="invalid plan") as raised:
        decode_plan(encoded)

    assert str(raised.value).isprintable()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"k": 2}, "k: "),
        ({"k": "5"}, "k: must be an integer"),
        ({"columns": {"site": NUMERIC}}, "rename the column"),
        ({"columns": {"x": NUMERIC | {"cuts": [2, 1]}}}, "columns.x.cuts: must be in ascending order"),
        ({"columns": {"x": NUMERIC | {"time_grid": [-1]}}}, "negative times"),
        ({"columns": {"x": NUMERIC | {"resolution": 0}}}, "columns.x.resolution"),
        ({"columns": {"x": levels("a", "a")}}, "'a' is listed twice"),
        ({"columns": {"x": levels("a", missing=["a"])}}, "both a level and a missing code"),
        ({"columns": {"x": levels(*map(str, range(257)))}}, "at most 256"),
        ({"cohorts": {}}, "cohorts: must not be empty"),
        ({"cohorts": {"c": {"complete": ["cholesterol"]}}}, "cohorts.c: .* did you mean 'cholesterol_mg_dl'"),
        ({"cohorts": {"c": {"where": ["sex == f"]}}}, "did you mean 'F'"),
        ({"cohorts": {"c": {"where": ["sex > F"]}}}, "is categorical"),
        ({"cohorts": {"c": {"where": ["site == east"]}}}, "stands for the data owners"),
        ({"cohorts": {"c": {"where": ["cholesterol_mg_dl > exit()"]}}}, "is not a number"),
        ({"cohorts": {"c": {"where": ["cholesterol_mg_dl > 1e999"]}}}, "is not a number"),
    ],
)
def test_invalid_plan_names_the_key(change, message):
    with pytest.raises(AnalyticsError, match=message):
        parse_plan({"columns": COLUMNS, "cohorts": {"all": {}}} | change)


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("age>=65", ("age", ">=", ("65",))),
        (" days in ward < -1.5 ", ("days in ward", "<", ("-1.5",))),
        ("pain = typical angina", ("pain", "in", ("typical angina",))),
        ("`BMI>30` != '<1'", ("BMI>30", "not in", ("<1",))),
        ("""days in ward not in ["a, b", 'c', d]""", ("days in ward", "not in", ("a, b", "c", "d"))),
    ],
)
def test_condition_grammar(text, parts):
    assert parse_condition(text) == Condition(*parts)


@pytest.mark.parametrize("text", ["age", "age >", "1 < age < 5", "a > 1 & b > 2", "a in []", "a in [1,]", "a == 'x"])
def test_other_conditions_are_rejected(text):
    with pytest.raises(AnalyticsError, match="invalid condition"):
        parse_condition(text)


def test_names_may_have_the_joiners_of_persian():
    name = "\u0646\u0645\u06cc\u200c\u062f\u0627\u0646\u0645"
    plan = plan_of({name: levels(name)}, c={"where": [f"{name} == {name}"]})

    assert decode_plan(encode_plan(plan)) == plan
