"""Each function returns the inputs and labels of four non-IID members of equal size, and then the held-out ones."""

import ast
import sysconfig
from pathlib import Path

import numpy as np
import pyarrow.parquet

from node.app.practice.plan import SCENARIOS

Rows = tuple[np.ndarray, np.ndarray]

MEMBERS = 4
PACKAGES = ("asyncio", "email", "logging", "unittest")
DEPARTMENTS = 20


def digits() -> list[Rows]:
    """96 images from each member of the `digits` scenario, and 150 more of each to hold out."""
    generator = np.random.default_rng(0)
    members, held_out = [], []
    for path in sorted((SCENARIOS / "digits").glob("*.parquet")):
        table = pyarrow.parquet.read_table(path)
        images = np.frombuffer(b"".join(table["pixels"].to_pylist()), np.uint8).reshape(-1, 1, 28, 28)
        labels = table["digit"].to_numpy().astype(np.int64)
        own, others, _ = np.split(generator.permutation(len(labels)), [96, 96 + 150])
        members.append((images[own], labels[own]))
        held_out.append((images[others], labels[others]))
    return [*members, tuple(map(np.concatenate, zip(*held_out, strict=True)))]


def docstrings() -> list[Rows]:
    """First lines of the standard library's docstrings, labelled by package. 20 of a member's 32 are from one."""
    generator = np.random.default_rng(0)
    unused = [iter(generator.permutation(_summaries(package))) for package in PACKAGES]

    def take(counts: np.ndarray) -> Rows:
        labels = np.repeat(range(len(PACKAGES)), counts)
        return np.array([next(unused[label]) for label in labels]), labels

    return [*map(take, 4 + 16 * np.eye(MEMBERS, dtype=int)), take(np.full(len(PACKAGES), 80))]


def purchases() -> list[Rows]:
    """Generated customers, who make half of their purchases in a favourite department. Shops differ in those."""
    generator = np.random.default_rng(0)

    def items(departments: np.ndarray, ranks: int) -> np.ndarray:
        popularity = np.arange(1, ranks + 1) ** -1.2
        return departments + DEPARTMENTS * generator.choice(ranks, departments.shape, p=popularity / popularity.sum())

    def customers(count: int, tastes: np.ndarray) -> Rows:
        favourites = generator.choice(DEPARTMENTS, count, p=tastes)
        shape = (count, 64)
        is_favourite = generator.random(shape) < 0.5
        departments = np.where(is_favourite, favourites[:, None], generator.integers(DEPARTMENTS, size=shape))
        is_purchase = np.arange(shape[1]) < generator.integers(4, 25, size=(count, 1))
        return (1 + items(departments, 2_500)) * is_purchase, items(favourites, 5)

    shops = generator.dirichlet(np.full(DEPARTMENTS, 0.5), MEMBERS)
    return [*(customers(1_024, tastes) for tastes in shops), customers(4_000, shops.mean(0))]


def _summaries(package: str) -> list[str]:
    lines = set()
    for path in Path(sysconfig.get_path("stdlib"), package).glob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and ast.get_docstring(node):
                lines.add(ast.get_docstring(node).splitlines()[0])
    return sorted(lines)
