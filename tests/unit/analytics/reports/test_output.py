"""Every format states a report's facts, keeps users' text as text, and survives any numbers."""

import csv
import io
import math
from dataclasses import replace
from html.parser import HTMLParser
from xml.etree import ElementTree

import openpyxl
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.analytics.errors import AnalyticsError
from node.analytics.reports.build import build_report
from node.analytics.reports.numbers import count_cell, estimate_cells, p_cell, percent, text_cell
from node.analytics.reports.output import FORMATS, as_fragment, as_text, render, save
from node.analytics.reports.render.labels import columns
from node.analytics.reports.report import (
    Bars,
    Cell,
    Curves,
    Estimate,
    Forest,
    Histograms,
    Report,
    Series,
    Table,
)
from node.analytics.spec.descriptive import Count
from node.analytics.spec.plan import Cohort, NumericColumn, Plan
from node.analytics.spec.query import Analysis

TERMS = Table(
    "Terms",
    ("term", "OR", "low", "high", "p", "n", "share"),
    (
        (text_cell("age"), *estimate_cells(1 / 3, 0.25, 0.5), p_cell(1e-9), count_cell(1200), Cell(0.5, percent(0.5))),
        (text_cell("sexM"), *estimate_cells(None, math.nan, math.inf), p_cell(0.5), count_cell(7), Cell(12.5, "12.5%")),
    ),
)
FACTS = (("Rows used", "1,200"), ("Rows excluded", "37"), ("Sites", "east, west"), ("Reference levels", "sex: F"))
REPORT = Report("Fit", (TERMS,), FACTS, ("Few events.",))
HOSTILE = '=HYPERLINK("x")</text></title><script>&amp;\x1b[2J\u202e\ud800\n_x0041_'
SHOWN = '=HYPERLINK("x")</text></title><script>&amp;\\u001b[2J\\u202e\\ud800\\u000a_x0041_'


def figures(label):
    series = (Series(label, (1, 2), (0.9, 0.5), (0.8, 0.4), (1, 0.6)),) * 2
    return [
        None,
        Forest(label, True, (Estimate(label, 2, 1, 3),)),
        Curves("survival", label, label, series, (0, 1), ((9, 5), (9, 5)), label),
        Curves("calibration", label, label, series, caption=label),
        Histograms(label, (Bars(label, (None, 1, 2), (5, 6)),) * 2),
    ]


def labelled(label, figure=None):
    table = Table(label + "!", (label, label), ((text_cell(label), text_cell(label)),))
    return Report(label, (table, table), ((label, label),), (label,), figure)


def rows_of(report):
    return list(csv.reader(io.StringIO(render(report, "csv").decode())))


def sheets_of(report):
    return openpyxl.load_workbook(io.BytesIO(render(report, "xlsx"))).worksheets


def drawn(figure):
    """The elements of a figure by their names."""
    root, elements = ElementTree.fromstring(render(replace(REPORT, figure=figure), "svg")), {}
    for element in root.iter():
        elements.setdefault(element.tag.partition("}")[2], []).append(element)
    return elements


def positions(elements):
    return {element.text: float(element.get("x")) for element in elements["text"]}


@pytest.mark.parametrize("kind", ["txt", "csv", "xlsx", "svg", "html"])
@pytest.mark.parametrize("figure", figures("x")[:2])
def test_every_format_states_the_facts_and_warnings(kind, figure):
    report = replace(REPORT, figure=figure)
    text = str(list(sheets_of(report)[0].values)) if kind == "xlsx" else render(report, kind).decode()

    for part in ("Rows used", "Rows excluded", "37", "east, west", "Reference levels", "sex: F", "Few events."):
        assert part in text


def test_csv_is_rectangular_with_full_precision_and_numeric_facts():
    notes = ["1200", "37", "east, west", "sex: F", "Few events."]

    assert rows_of(REPORT) == [
        [*TERMS.header, "Rows used", "Rows excluded", "Sites", "Reference levels", "Warnings"],
        ["age", "0.3333333333333333", "0.25", "0.5", "1e-09", "1200", "0.5", *notes],
        ["sexM", "", "", "Inf", "0.5", "7", "12.5", *notes],
    ]


def test_csv_stacks_tables_and_keeps_columns_of_the_same_name_apart():
    one = Table("A", ("level", "Sites", "Sites"), (tuple(map(count_cell, (1, 2, 3))),))
    other = Table("B", ("level", "x"), ((count_cell(4), Cell(-0.5, "-0.5")),))

    assert rows_of(Report("", (one, other), (("Sites", "east"),))) == [
        ["Table", "level", "Sites", "Sites.1", "x", "Sites.2"],
        ["A", "1", "2", "3", "", "east"],
        ["B", "4", "", "", "-0.5", "east"],
    ]


def test_excel_has_numbers_that_look_as_printed():
    (sheet,) = sheets_of(REPORT)

    assert [cell.value for cell in sheet[4]] == ["age", pytest.approx(1 / 3, rel=1e-15), 0.25, 0.5, 1e-9, 1200, 0.5]
    assert [cell.number_format for cell in sheet[4][3:]] == ["0.00", '[<0.001]"<0.001";0.000', "#,##0", "0.0%"]
    assert [cell.value for cell in sheet[5][1:4]] == ["NA", "NA", "Inf"]
    assert sheet["G5"].number_format == '0.0"%"'
    assert sheet.column_dimensions["A"].width > len("Reference levels")


def test_spreadsheets_and_terminals_get_text_as_text():
    report = labelled(HOSTILE)
    cells = [cell for sheet in sheets_of(report) for row in sheet.rows for cell in row if cell.value]

    assert {cell.data_type for cell in cells} == {"s"}
    assert {field[:2] for row in rows_of(report) for field in row} == {"'=", "Ta", "Wa"}
    assert rows_of(report)[1][1] == f"'{SHOWN}"
    assert as_text(report).replace("\n", "").isprintable()


@pytest.mark.parametrize("figure", figures(HOSTILE))
def test_markup_gets_text_as_text(figure):
    report, names, parser = labelled(HOSTILE, figure), set(), HTMLParser()
    parser.handle_starttag = lambda tag, attributes: names.update([tag, *dict(attributes)])

    parser.feed(render(report, "html").decode() + as_fragment(report))
    root = ElementTree.fromstring(render(report, "svg"))

    assert root[0].text == SHOWN
    assert not names & {"script", "src", "href"}
    assert not any("script" in element.tag for element in root.iter())


@pytest.mark.parametrize("name", ["n", "収縮期血圧" * 20, "a long name " * 8, "x" * 100])
@pytest.mark.parametrize("groups", [1, 4, 10])
def test_text_fits_80_columns_and_loses_no_value(name, groups):
    header = (name, *(f"{name}{group}" for group in range(groups)))
    row = (text_cell(name), *(text_cell(f"54.{group} (48.0 to 61.0)") for group in range(groups)))

    text = as_text(Report(name, (Table("", header, (row,)),), ((name, name),), (name,)))

    assert max(map(columns, text.splitlines())) <= 80
    assert all(cell.text in text for cell in row[1:])


def test_a_table_that_continues_below_repeats_only_the_rows_with_values():
    rows = [("n", "9" * 36, "9" * 30, ""), ("sex", "", "", ""), ("  F", "1", "2", "0.123456789"), ("  M", "1", "2", "")]
    table = Table("", ("name", "a", "b", "c"), tuple(tuple(map(text_cell, row)) for row in rows))

    assert as_text(Report("T", (table,))).split("\n\n")[2].splitlines()[2:] == ["sex", "  F   0.123456789"]


def test_text_aligns_wide_characters():
    rows = ((text_cell("男性"), count_cell(5)), (text_cell("  other"), count_cell(1200)))

    assert as_text(Report("T", (Table("T", ("sex", "n"), rows),))).splitlines()[2:] == [
        "sex          n",
        "-------  -----",
        "男性         5",
        "  other  1,200",
    ]


def test_a_forest_plot_puts_ratios_on_a_log_axis_that_huge_intervals_do_not_widen():
    estimates = (Estimate("a", 2, 0.5, 5), Estimate("b", 1, None, None), Estimate("c", 1e9, 0, math.inf))

    elements = drawn(Forest("Odds ratio", True, estimates))

    at = positions(elements)
    markers = [float(rect.get("x")) + 3.5 for rect in elements["rect"] if rect.get("width") == "7"]
    assert at["2"] - at["1"] == pytest.approx(at["1"] - at["0.5"], abs=0.2)
    assert markers == pytest.approx([at["2"], at["1"]], abs=0.11)
    assert {"2.00 (0.50 to 5.00)", "Reference"} <= at.keys()
    assert "10" not in at
    assert sum(path.get("d").endswith("Z") for path in elements["path"]) == 2


def test_a_survival_curve_steps_at_its_times_above_the_numbers_at_risk():
    series = Series("all", (10, 20), (0.6, 0.2))

    elements = drawn(Curves("survival", "days", "share", (series,), (0, 10, 20), ((99, 77, 55),)))

    at, y = positions(elements), {text.text: float(text.get("y")) - 4 for text in elements["text"]}
    corners = [("0", "1.0"), ("10", "1.0"), ("10", "0.6"), ("20", "0.6"), ("20", "0.2")]
    assert "M" + "L".join(f"{at[time]:g} {y[share]:g}" for time, share in corners) in [
        path.get("d") for path in elements["path"]
    ]
    assert [at[count] for count in ("99", "77", "55")] == [at[time] for time in ("0", "10", "20")]


def test_the_area_of_a_bar_is_its_count_and_open_bins_are_dashed():
    counts = (5, 20, 20, 30, 8)

    elements = drawn(Histograms("age", (Bars("all", (None, 40, 45, 50, 70, None), counts),)))

    bars = elements["rect"][1:]
    areas = [float(bar.get("width")) * float(bar.get("height")) / rows for bar, rows in zip(bars, counts, strict=True)]
    assert areas == pytest.approx([areas[0]] * 5, rel=0.01)
    assert ["stroke-dasharray" in bar.attrib for bar in bars] == [True, False, False, False, True]
    assert "Rows per 5" in positions(elements)


def test_ten_groups_have_different_colours_or_dashes():
    series = tuple(Series(str(group), (1,), (0.5,)) for group in range(10))

    paths = drawn(Curves("survival", "days", "share", series))["path"]

    assert len({(path.get("stroke"), style) for path in paths if (style := path.get("stroke-dasharray"))}) == 10


NUMBERS = st.floats() | st.sampled_from([0.0, 1.0, 5e-324, 1e-99, 1e99, 1.7976931348623157e308])
LIMITS = st.none() | NUMBERS
COUNTS = st.integers(0, 1 << 62)


def tuples(elements):
    return st.lists(elements, max_size=4).map(tuple)


SERIES = st.builds(Series, st.just("s"), tuples(NUMBERS), tuples(NUMBERS), tuples(LIMITS), tuples(LIMITS))
FIGURES = st.one_of(
    st.builds(Forest, st.just("x"), st.booleans(), tuples(st.builds(Estimate, st.just("e"), NUMBERS, LIMITS, LIMITS))),
    st.builds(
        Curves,
        st.sampled_from(["survival", "calibration"]),
        *(st.just("x"), st.just("y"), tuples(SERIES), tuples(NUMBERS), tuples(tuples(st.none() | COUNTS))),
    ),
    st.builds(Histograms, st.just("x"), tuples(st.builds(Bars, st.just("b"), tuples(LIMITS), tuples(COUNTS)))),
)


@pytest.mark.tier("ci")
@settings(max_examples=50)
@given(FIGURES)
def test_any_numbers_give_a_figure_with_finite_coordinates(figure):
    for elements in drawn(figure).values():
        for value in (value for element in elements for value in element.attrib.values()):
            assert "nan" not in value
            assert "inf" not in value


def test_save_chooses_the_format_by_the_extension(tmp_path):
    for kind in FORMATS:
        save(REPORT, tmp_path / f"a.{kind.upper()}")
    save(REPORT, tmp_path / "proven.html", page="proven")

    assert (tmp_path / "a.CSV").read_bytes() == render(REPORT, "csv")
    assert "not verifiable" in (tmp_path / "a.HTML").read_text()
    assert (tmp_path / "proven.html").read_text() == "proven"
    with pytest.raises(AnalyticsError, match=r"must end in \.csv, \.xlsx"):
        save(REPORT, tmp_path / "a.png")


def test_every_report_states_its_rows_sites_and_cohort():
    plan = Plan(columns={"age": NumericColumn()}, cohorts={"old": Cohort(where=("age >= 65",), complete=("age",))})
    analysis = Analysis(plan, Count(cohort="old"), ("east", "west"))
    result = {"kind": "count", "rows": 1200, "excluded": 37, "sites": ["east", "west"], "cohort": "old"}
    result |= {"trimmed": False, "dropped": False, "uninformative": False}

    assert build_report(result, analysis).facts == (*FACTS[:3], ("Cohort", "old (age >= 65; complete in age)"))
    with pytest.raises(AnalyticsError, match="malformed"):
        build_report(result | {"rows": None}, analysis)
