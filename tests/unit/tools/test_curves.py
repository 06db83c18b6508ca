"""The learning curves of the manual: whatever the figures are, the drawing shows them all."""

import re
from xml.etree import ElementTree

import pytest

from tests.bench.curves.drawing import BOTTOM, LEFT, RIGHT, TOP, Curve, draw


@pytest.mark.parametrize(
    ("together", "pooled", "alone"),
    [
        ((0.869, 0.89, 0.903), 0.912, 0.818),
        ((0.61, 0.999, 0.9994), 0.9996, 0.97),
        ((0.7,), 0.7, 0.7),
        ((0.1, 0.9), 1.0, 0.0),
    ],
)
def test_every_value_lies_inside_the_plot(together, pooled, alone):
    drawn = ElementTree.fromstring(draw(Curve("heart", together, pooled, alone)))

    places = {"svg": "http://www.w3.org/2000/svg"}
    points = [(float(dot.get("cx")), float(dot.get("cy"))) for dot in drawn.findall("svg:circle", places)]
    lines = [float(re.match(r"M\d+ ([\d.]+)H", path.get("d"))[1]) for path in drawn.findall("svg:path", places)[:2]]
    assert len(points) == len(together)
    assert all(LEFT < x < RIGHT and TOP <= y <= BOTTOM for x, y in points)
    assert all(TOP <= y <= BOTTOM for y in lines)


def test_a_better_model_is_drawn_higher():
    drawn = draw(Curve("heart", (0.8, 0.9), 0.95, 0.7))

    worse, better = (
        float(y) for y in re.findall(r'  <circle cx="[\d.]+" cy="([\d.]+)" r="4" fill="#1d4ed8"/>', drawn)[1:]
    )
    assert better < worse
