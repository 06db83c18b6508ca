"""A registry's rows and a private study of them, for the tests of clients."""

import numpy as np

STUDY = """
name = "registry"
purpose = "research"
expires = "2099-01-01"
disclosure = "private"
epsilon = 4.0
confirmed_public = true

[columns]
age = { range = [18, 100], cuts = [40, 60] }
days = { range = [0, 1000], time_grid = [0, 200, 400, 600, 800] }
sex = { levels = ["F", "M"] }
disease = { levels = ["0", "1"] }

[cohorts.all]
"""


def write_registry(path, seed, rows=2000):
    """The log odds of disease are -3 + 0.04 * age + 0.5 for men."""
    random = np.random.default_rng(seed)
    age, is_man = random.integers(20, 90, rows), random.integers(2, size=rows)
    disease = random.random(rows) < 1 / (1 + np.exp(3 - 0.04 * age - 0.5 * is_man))
    lines = zip(age, random.integers(1, 990, rows), np.array(["F", "M"])[is_man], disease.astype(int), strict=True)
    path.write_text("age,days,sex,disease\n" + "".join(",".join(map(str, line)) + "\n" for line in lines))
    return path
