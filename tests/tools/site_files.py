"""Small CSV files with a label to learn, one for each member of a `lepton.testing.Network`."""

import random
from pathlib import Path

ROWS = 100


def write_sites(folder: Path, names: str) -> list[Path]:
    """Write `a.csv` and so on, one for each letter. The label is `disease`."""
    files = []
    for name in names:
        generator = random.Random(name)
        lines = ["age,pressure,disease"]
        for _ in range(ROWS):
            age = generator.gauss(55, 8)
            pressure = generator.gauss(130, 12)
            risk = (age - 55) / 8 + (pressure - 130) / 12 + generator.gauss(0, 1)
            lines.append(f"{age:.1f},{pressure:.1f},{int(risk > 0)}")
        file = folder / f"{name}.csv"
        file.write_text("\n".join(lines) + "\n")
        files.append(file)
    return files
