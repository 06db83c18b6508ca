"""Four real daemons train one job and run one regression from PostgreSQL, SPSS, Stata and CSV.

Each source has its own missing codes. The results must equal those from clean CSV files of the same patients.
"""

import asyncio
import csv
import json
from itertools import cycle

import numpy as np
import polars as pl
import pyreadstat
import pytest
from sklearn.linear_model import LogisticRegression
from typer.testing import CliRunner

from node.cli.main import lepton as application

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

ORGS = ("east", "north", "south", "west")
PATIENTS, UNLABELLED = 300, 15
SEXES = {1: "F", 2: "M"}
JOB = {
    "name": "disease",
    "purpose": "tests",
    "rounds": 3,
    "minimum": len(ORGS),
    "deadline_ms": 120_000,
    "aggregation": {"secure": False},
    "recipe": {
        "label": "disease",
        "columns": [
            *({"kind": "numeric", "name": name} for name in ("age", "cholesterol", "glucose")),
            {"kind": "categorical", "name": "sex", "categories": list(SEXES.values())},
        ],
        "model": {"kind": "mlp", "hidden": [8]},
        "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
        "held_out": False,
        "seed": 0,
    },
}


def patients(seed):
    """A table as a dict of columns, with None for missing values."""
    random = np.random.default_rng(seed)
    age, is_male = random.integers(35, 80, PATIENTS), random.random(PATIENTS) < 0.5
    cholesterol, glucose = random.normal(220, 30, PATIENTS).round(), random.normal(5.5, 0.8, PATIENTS).round(2)
    disease = random.logistic(size=PATIENTS) < (age - 57) / 20 + is_male / 2 + (cholesterol - 220) / 40 + glucose - 5.5

    def with_gaps(values, every):
        return [None if at % every == 0 else value for at, value in enumerate(values.tolist())]

    return {
        "age": age.tolist(),
        "sex": [SEXES[1 + male] for male in is_male.tolist()],
        "cholesterol": with_gaps(cholesterol.astype(int), 7),
        "glucose": with_gaps(glucose, 9),
        "disease": with_gaps(disease.astype(int), PATIENTS // UNLABELLED),
    }


TABLES = {org: patients(seed) for seed, org in enumerate(ORGS)}


def coded(table, **codes):
    """The table with each column's codes, in turn, in place of its missing values."""
    turns = {name: cycle(values) for name, values in codes.items()}
    return table | {
        name: [next(turn) if value is None else value for value in table[name]] for name, turn in turns.items()
    }


def write_csv(path, table):
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([table, *zip(*table.values(), strict=True)])
    return path


def frame(table):
    """The table as statistical packages store it: sex is a number with value labels."""
    numbers = {label: number for number, label in SEXES.items()}
    columns = table | {"sex": [numbers[label] for label in table["sex"]]}
    # Stata's extended missing values are letters among numbers.
    return pl.DataFrame(
        pl.Series(name, values, pl.Object if str in map(type, values) else pl.Float64)
        for name, values in columns.items()
    )


class Network:
    """The daemons, and the command line of each."""

    def __init__(self, site):
        self.site, self.root = site, site.root

    def invoke(self, org, *words):
        return CliRunner().invoke(application, ["--dir", str(self.site.folder(org)), *map(str, words)])

    def run(self, org, *words):
        done = self.invoke(org, *words)
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        return done.stdout

    def json(self, org, *words):
        return json.loads(self.run(org, *words, "--json"))

    def publish(self, org, *words):
        """Returns the transaction's id, once every member has its block."""
        outcome = self.json(org, *words)
        asyncio.run(
            self.site.until(lambda all_: min(s["height"] for s in all_.values()) >= outcome["height"], "a block", 150)
        )
        return outcome["transaction"]

    def approve(self, kind, id_, sources, *options):
        """Approve at every member. One that has codes to declare is stopped until it declares them all."""
        for org, (data, codes) in sources.items():
            command = (kind, "approve", id_, *data, *options, "--yes")
            declared = [f"--missing={code}" for code in codes]
            if codes:
                assert f"--missing {codes[0]}" in str(self.invoke(org, *command, *declared[1:]).exception)
            self.publish(org, *command, *declared)


@pytest.fixture(scope="module")
def net(tmp_path_factory, tools):
    site = tools.Site(tmp_path_factory.mktemp("sources"), ORGS)
    try:
        site.found("sources")
        asyncio.run(site.start())
        yield Network(site)
    finally:
        site.stop()
    tools.assert_clean(site.logs())


@pytest.fixture(scope="module")
def clean(net):
    """For each member, the options that name its data, and the codes that it has to declare."""
    return {org: (("--data", write_csv(net.root / f"{org}-clean.csv", TABLES[org])), ()) for org in ORGS}


@pytest.fixture(scope="module")
def mixed(net, postgres_server):
    """Like `clean`, with four kinds of source. Those that declare some of their codes themselves need no option."""
    east, north, south, west = TABLES.values()
    database, query = postgres_server.new_database(), net.root / "cohort.sql"
    database.execute(
        "CREATE TABLE patients (id serial, age int, sex text, cholesterol smallint, glucose numeric(6, 2), disease int)"
    )
    with database.connect() as connection:
        connection.cursor().executemany(
            f"INSERT INTO patients ({', '.join(east)}) VALUES (%s, %s, %s, %s, %s)",
            zip(*coded(east, cholesterol=[9999, None], glucose=[-99], disease=[-1]).values(), strict=True),
        )
    database.add_source(net.site.folder("east"))
    query.write_text(f"SELECT {', '.join(east)} FROM patients ORDER BY id")
    described = ("--name", "patients", "--label", "Patients", "--purpose", "tests", "--yes")
    net.run("east", "data", "add", "--source", "warehouse", "--query", query, *described)
    # The snapshot must not follow the database.
    database.execute("UPDATE patients SET age = 0")

    spss, stata, labels = net.root / "north.sav", net.root / "south.dta", {"sex": SEXES}
    pyreadstat.write_sav(
        frame(coded(north, cholesterol=[997, 998], glucose=[999], disease=[9])),
        spss,
        variable_value_labels=labels,
        missing_ranges={"cholesterol": [{"lo": 997, "hi": 998}], "disease": [9]},
    )
    pyreadstat.write_dta(
        frame(coded(south, cholesterol=[-7, -8, -9], glucose=["a", "b"], disease=["a"])),
        stata,
        variable_value_labels=labels,
        missing_user_values={"glucose": ["a", "b"], "disease": ["a"]},
    )
    text = write_csv(net.root / "west.csv", coded(west, cholesterol=[999], glucose=[-1], disease=[99]))
    return {
        "east": (("--dataset", "patients"), ("cholesterol=9999", "glucose=-99", "disease=-1")),
        "north": (("--data", spss), ("glucose=999",)),
        "south": (("--data", stata), ("cholesterol=-7", "cholesterol=-8", "cholesterol=-9")),
        "west": (("--data", text), ("cholesterol=999", "glucose=-1", "disease=99")),
    }


def test_a_job_gives_the_same_model_as_clean_files(net, clean, mixed, tools):
    (net.root / "job.json").write_text(json.dumps(JOB))

    def train(sources):
        id_ = net.publish("east", "job", "propose", net.root / "job.json")
        net.approve("job", id_, sources, "--accept", "updates-unmasked")
        tools.wait_for(lambda: net.json("east", "job", "show", id_)["state"] in ("done", "failed"), "the job's end")
        return net.json("east", "job", "show", id_)

    expected, job = train(clean), train(mixed)

    assert (job["state"], job["model_round"], job["contributors"]) == ("done", JOB["rounds"], list(ORGS))
    assert job["rows"] == expected["rows"] == dict.fromkeys(ORGS, PATIENTS - UNLABELLED)
    assert job["model"] == expected["model"]


def test_a_regression_equals_that_of_clean_files_and_an_independent_fit(net, clean, mixed):
    rows = [row for table in TABLES.values() for row in zip(*table.values(), strict=True) if None not in row]
    oracle = LogisticRegression(alpha=0, solver="newton-cholesky", tol=1e-12).fit(
        [(age, sex == "M", cholesterol, glucose) for age, sex, cholesterol, glucose, _ in rows],
        [row[-1] for row in rows],
    )
    draft = net.root / "study.toml"
    net.run("east", "study", "new", net.root / "east-clean.csv", "--out", draft)
    draft.write_text(draft.read_text().replace('purpose = "research"', 'purpose = "tests"'))

    def regress(sources, *options):
        id_ = net.publish("east", "study", "propose", draft)
        net.approve("study", id_, sources, *options)
        formula = "disease ~ age + sex + cholesterol + glucose"
        return net.json("east", "stats", "glm", formula, "--family", "binomial", "--study", id_)

    expected = regress(clean)
    # These sources have the same patients as the first study's files.
    fit = regress(mixed, "--accept", "extracts-too-similar")

    assert fit["rows"] == expected["rows"] == len(rows)
    # Each site dithers its sums with secret randomness, so even two runs on the same files differ in the last bits.
    for term, clean_term in zip(fit["terms"], expected["terms"], strict=True):
        assert term.pop("name") == clean_term.pop("name")
        assert term == pytest.approx(clean_term, rel=1e-9, abs=0)
    assert [term["estimate"] for term in fit["terms"]] == pytest.approx(
        [*oracle.intercept_, *oracle.coef_[0]], rel=1e-6
    )
