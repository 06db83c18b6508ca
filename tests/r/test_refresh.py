"""Refreshing a study from R. Run with scripts/test --suite r."""

from node.app.folder.users import Users
from tests.members.test_monthly import add_extract, start_following
from tests.members.test_opt_out import owner
from tests.members.test_web import dashboard
from tests.tools.remote_user import token_of
from tests.tools.study_cluster import study_cluster

MOVED = """
study <- lepton::connect()
data <- lepton::refresh_study(study)
testthat::expect_identical(data[1:3], data.frame(site = "m1", data_set = "m1/rows", version = 2L))
testthat::expect_true(abs(data$date - Sys.Date()) <= 1)
testthat::expect_message(lepton::refresh_study(study), "nothing was proposed")
testthat::expect_output(print(lepton::fed_count(study)), "Data: m1: version 2 of")
"""
WAITING = 'testthat::expect_error(lepton::refresh_study(lepton::connect()), "approver at m1", class = "lepton_error")'


async def test_a_refresh_returns_the_versions_or_names_who_must_act(rscript, tmp_path):
    (tmp_path / "moved.R").write_text(MOVED)
    (tmp_path / "waiting.R").write_text(WAITING)
    async with study_cluster(1, analyst=False) as net:
        async with owner(net.cluster["m1"]) as member:
            study = await start_following(net, member, tmp_path)
        async with dashboard(net.cluster) as (m1, login, _):
            remote = {"LEPTON_REMOTE": login.address, "LEPTON_TOKEN": token_of(m1, "ana", "analyst")}
            Users(m1.folder).assign("ana", "study", study)

            await add_extract(net, "m1", tmp_path, 1)
            await rscript("moved.R", **remote)
            await add_extract(net, "m1", tmp_path, 10, sex="X")
            await rscript("waiting.R", **remote)
