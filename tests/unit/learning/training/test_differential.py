"""Generated programs train, evaluate and predict as in plain PyTorch. See `tests/members` for whole jobs."""

import pytest

from tests.tools.differential.cases import draw
from tests.tools.differential.compare import compare
from tests.tools.differential.observe import in_this_process
from tests.tools.variants import sample

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize("seed", sample(range(30), *range(8)))
def test_a_generated_program_agrees_with_plain_pytorch(seed, tmp_path):
    case = draw(seed, tmp_path)
    print(case.has, case.recipe["training"])

    compare(case, in_this_process(case))
