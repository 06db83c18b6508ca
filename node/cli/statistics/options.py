"""The options that the commands of `lepton stats` share. `expand_options` turns the dataclasses into options."""

from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Annotated, Any

import typer

from node.cli.basics import INTEGER_MAX, Accept, Json
from node.cli.jobs.draft_options import ReadAs

QueryId = Annotated[str, typer.Argument(help="The query id, or a prefix of it.")]
Study = Annotated[
    str, typer.Option(help="The study id, or a prefix. Default: the only usable one. With --data, also a study file.")
]
By = Annotated[str | None, typer.Option(help="A categorical column, `site`, or an expression such as 'arm + sex'.")]
Ref = Annotated[
    list[str] | None,
    typer.Option(metavar="COLUMN=LEVEL", help="A column's reference level. Default: its first. May be repeated."),
]
Impute = Annotated[
    int,
    typer.Option(
        metavar="N",
        min=0,
        max=INTEGER_MAX,
        show_default=False,
        help="Impute missing values N times, and pool the fits. See docs/imputation.md.",
    ),
]
Auxiliary = Annotated[
    list[str] | None,
    typer.Option(metavar="COLUMN", help="With --impute: another column for the imputation models. May be repeated."),
]
Robust = Annotated[bool, typer.Option("--robust", help="Report sandwich standard errors (HC0).")]
Weights = Annotated[str | None, typer.Option(metavar="COLUMN", help="A column or expression with each row's weight.")]
Ipw = Annotated[
    str | None,
    typer.Option(metavar="FORMULA", help="Weight by the inverse probabilities of a model such as 'treated ~ age'."),
]
Contrast = Annotated[
    list[str] | None,
    typer.Option(help="Estimate a combination of coefficients, such as 'armb - armc'. May be repeated."),
]
Anova = Annotated[bool, typer.Option("--anova", help="Test each term as a whole, such as a factor or a spline.")]
MetaAnalysis = Annotated[
    bool, typer.Option("--meta-analysis", help="Also fit the model at each site, and pool those estimates.")
]
MetaMethod = Annotated[str, typer.Option(help="With --meta-analysis, the estimator of tau²: DL or REML.")]
Sequential = Annotated[
    bool, typer.Option("--sequential", help="Test each term given those before it, as R's anova() does.")
]


@dataclass(frozen=True, slots=True)
class Scope:
    """The rows that a query uses, and what it pays. Each field is an argument of every query's Python method."""

    study: Study = ""
    cohort: Annotated[
        str | None, typer.Option(help="One of the study's cohorts. Default: the query's complete cases.")
    ] = None
    where: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CONDITION",
            help="Use only rows such as 'age >= 65', in an exact or private study, or with --data. May be repeated.",
        ),
    ] = None
    spend: Annotated[
        str | None,
        typer.Option(metavar="PERCENT", help="In a private study: the share of its whole budget to pay, such as 30%."),
    ] = None
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="With --spend: show the cost and the expected noise, for free.")
    ] = False
    again: Annotated[
        bool,
        typer.Option("--again", help="With --spend: pay for new noise, instead of showing the same query's result."),
    ] = False

    def arguments(self) -> dict[str, Any]:
        """The keyword arguments for that method. An absent option gets the method's default."""
        return {name: value for name, value in asdict(self).items() if value is not None}


@dataclass(frozen=True, slots=True)
class Source:
    """The options that select local files."""

    data: Annotated[
        list[Path] | None,
        typer.Option(
            help="Run on this file or data set in your vault instead. Needs no daemon; publishes nothing. "
            "Repeat it to rehearse a study with one file for each site."
        ),
    ] = None
    split_by: Annotated[
        str | None, typer.Option(metavar="COLUMN", help="With --data: rehearse a study with a site for each value.")
    ] = None
    missing: Annotated[
        list[str] | None, typer.Option(metavar="COLUMN=CODE", help="With --data: a missing code. May be repeated.")
    ] = None
    real: Annotated[
        list[str] | None,
        typer.Option(
            metavar="COLUMN=VALUE", help="With --data: a value that only looks like a missing code. May be repeated."
        ),
    ] = None
    derive: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=EXPRESSION", help="With --data: a column such as 'old = age >= 65'. May be repeated."
        ),
    ] = None
    read_as: ReadAs = None
    accept: Accept = None


@dataclass(frozen=True, slots=True)
class Output:
    """How a result is printed and saved."""

    out: Annotated[
        list[Path] | None,
        typer.Option(
            "--out", "-o", help="Also save the result as .csv, .xlsx, .svg, .html, .txt or .json. May be repeated."
        ),
    ] = None
    json: Json = False


@dataclass(frozen=True, slots=True)
class QueryOptions:
    """The options of every query about a cohort."""

    scope: Scope
    source: Source
    output: Output
