"""Generated patients of a trial, with missing values."""

import csv

import numpy as np

HEADER = ("age", "sex", "arm", "cholesterol", "disease", "days", "died")


def trial_rows(seed, count=200):
    """Every tenth row has no cholesterol."""
    random = np.random.default_rng(seed)
    rows = []
    for at in range(count):
        age, sex, arm = int(random.integers(35, 80)), random.choice(["F", "M"]), random.choice(["control", "drug"])
        cholesterol = round(random.lognormal(5.4, 0.2)) if at % 10 else ""
        disease = int(random.logistic() < (age - 57) / 20 + (sex == "M") / 2)
        death, censoring = random.exponential(900 if arm == "drug" else 500), random.uniform(100, 1500)
        rows.append((age, sex, arm, cholesterol, disease, 1 + int(min(death, censoring)), int(death < censoring)))
    return rows


def write_trial(path, rows, header=HEADER):
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([header, *rows])
    return path
