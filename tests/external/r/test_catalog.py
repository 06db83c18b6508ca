"""The catalog as a data frame. Run with scripts/test --with r."""

import pytest

from node.ledger.contracts import schemas
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.tools.catalog import declared, table
from tests.tools.remote_user import token_of
from tests.tools.sharing import say

pytestmark = pytest.mark.tier("release")

SCRIPT = """
member <- lepton::connect()
testthat::expect_identical(lepton::catalog(member), data.frame(
  member = c("m1", "m2", "m2"), data_set = c("2024", "rows", "rows"), version = 1L, name = c("NaN", "sex", "age"),
  type = c("number", "text", "integer"), unit = c(NA, NA, "years"), levels = c(NA, "F, M", NA),
  least = c(NA, NA, 0), most = c(NA, NA, 120), meaning = NA_character_
))
testthat::expect_identical(lepton::catalog(member, "nan")$name, "NaN")
testthat::expect_identical(dim(lepton::catalog(member, "nothing")), c(0L, 10L))
testthat::expect_error(lepton::catalog(member, c("a", "b")), "one text")
"""


async def test_the_catalog_needs_no_study(rscript, tmp_path):
    columns = (declared("sex", "text", levels="FM"), declared("age", "integer", unit="years", least="0", most="120"))
    (tmp_path / "catalog.R").write_text(SCRIPT)
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        await say(cluster, "m2", "schemas", "register", schemas.Register("codebook", "", columns))
        rows = table("rows", {"sex": "string", "age": "int64"}, schema="m2/codebook/1")
        await say(cluster, "m2", "sharing", "register", rows)
        await say(cluster, "m1", "sharing", "register", table("2024", {"NaN": "double"}))

        await rscript("catalog.R", LEPTON_REMOTE=login.address, LEPTON_TOKEN=token_of(m1, "ana", "analyst"))
