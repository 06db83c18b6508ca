"""The manual's OMOP query on both databases, against the same cohort computed in Python."""

import datetime
import random
import re
import sqlite3
from contextlib import closing
from decimal import Decimal

import pytest

from node.edge.databases import Database
from tests.tools import ROOT
from tests.tools.query_results import database_of, table_of

pytestmark = pytest.mark.tier("ci")

(QUERY,) = re.findall(r"```sql\n(WITH .*?)```", (ROOT / "docs/databases.md").read_text(), re.DOTALL)
HYPERTENSION, INFARCTION, DIABETES, SYSTOLIC, WEIGHT = 320128, 4329847, 201826, 3004249, 3025315
SEXES = {8507: "male", 8532: "female", 0: None}
TABLES = {
    "person": "person_id bigint, gender_concept_id integer, year_of_birth integer",
    "condition_occurrence": "person_id bigint, condition_concept_id integer, condition_start_date date",
    "measurement": (
        "measurement_id bigint, person_id bigint, measurement_concept_id integer, measurement_date date, "
        "value_as_number numeric"
    ),
}


def omop_rows():
    rng = random.Random(0)
    ids = [2**60 + number for number in rng.sample(range(10_000), 300)]
    days = [*("2022-05-01", "2023-06-15", "2023-12-31"), *("2024-01-01", "2024-12-31", "2025-01-01")]

    def pressure():
        return None if rng.random() < 0.2 else f"{rng.uniform(90, 190):.1f}"

    return {
        "person": [(id_, rng.choice(list(SEXES)), rng.randint(1930, 2000)) for id_ in ids],
        "condition_occurrence": [
            (rng.choice(ids), rng.choice([HYPERTENSION, INFARCTION, DIABETES]), rng.choice(days)) for _ in range(600)
        ],
        "measurement": [
            (number, rng.choice(ids), rng.choice([SYSTOLIC, WEIGHT]), rng.choice(days), pressure())
            for number in range(2_000)
        ],
    }


def expected_cohort(rows):
    cohort = []
    for person, gender, born in sorted(rows["person"]):
        diagnoses = [
            (concept, datetime.date.fromisoformat(day).year)
            for id_, concept, day in rows["condition_occurrence"]
            if id_ == person
        ]
        if any(concept == INFARCTION and year < 2024 for concept, year in diagnoses):
            continue
        pressures = [
            (day, number, Decimal(value))
            for number, id_, concept, day, value in rows["measurement"]
            if (id_, concept) == (person, SYSTOLIC) and value is not None and int(day[:4]) < 2024
        ]
        cohort.append(
            {
                "person_id": person,
                "age": 2024 - born,
                "sex": SEXES[gender],
                "hypertension": int(any(concept == HYPERTENSION and year < 2024 for concept, year in diagnoses)),
                "systolic": max(pressures)[2] if pressures else None,
                "infarction": int((INFARCTION, 2024) in diagnoses),
            }
        )
    assert 100 < len(cohort) < len(rows["person"])
    assert all(len({row[name] for row in cohort}) > 1 for name in cohort[0])
    return cohort


def fill(cursor, rows, placeholder):
    for table, columns in TABLES.items():
        cursor.execute(f"CREATE TABLE {table} ({columns})")
        cursor.executemany(
            f"INSERT INTO {table} VALUES ({', '.join(placeholder for _ in rows[table][0])})", rows[table]
        )


def test_postgresql(postgres, tmp_path):
    rows = omop_rows()
    with postgres.connect() as connection:
        fill(connection.cursor(), rows, "%s")

    assert table_of(database_of(postgres, tmp_path), QUERY).to_pylist() == expected_cohort(rows)


def test_sqlite(tmp_path):
    rows = omop_rows()
    with closing(sqlite3.connect(tmp_path / "omop.db")) as connection, connection:
        fill(connection.cursor(), rows, "?")

    assert table_of(Database("omop", "sqlite:///omop.db", None, tmp_path), QUERY).to_pylist() == expected_cohort(rows)
