"""Refreshing a study from R. Run with scripts/test --suite r."""

from node.app.folder.users import Users
from tests.members.test_monthly import EXACT, add_extract, start_following
from tests.members.test_opt_out import owner
from tests.members.test_web import dashboard
from tests.tools.remote_user import token_of
from tests.tools.study_cluster import study_cluster

MOVED = """
study <- lepton::connect(study = "registry")
fit <- lepton::fed_glm(study, disease ~ age, binomial)
older <- function(limit) update(fit, . ~ . + sex, subset = age > limit)
testthat::expect_equal(nobs(older(29)), 50)
testthat::expect_no_error(lepton::fed_auc(fit))
before_opt_out <- fit
before_opt_out$json$rows <- fit$json$rows + 1L
testthat::expect_error(lepton::fed_auc(before_opt_out), class = "lepton_data_changed")
testthat::expect_error(update(before_opt_out, subset = age > 29), class = "lepton_data_changed")
limit <- 40
stepped <- update(fit, . ~ . + I(age > limit))
testthat::expect_equal(coef(update(stepped, . ~ . - I(age > limit))), coef(fit))
data <- lepton::refresh_study(study)
testthat::expect_identical(data[1:3], data.frame(site = "m1", data_set = "m1/rows", version = 2L))
testthat::expect_true(abs(data$date - Sys.Date()) <= 1)
testthat::expect_message(lepton::refresh_study(study), "nothing was proposed")
testthat::expect_output(print(lepton::fed_count(study)), "Data: m1: version 2 of")

larger <- lepton::fed_glm(study, disease ~ age + sex, binomial)
asked <- nrow(lepton::queries(study))
for (call in expression(lepton::fed_auc(fit), drop1(fit), anova(fit), anova(fit, larger), older(29))) {
  testthat::expect_error(eval(call), class = "lepton_data_changed")
}
testthat::expect_identical(nrow(lepton::queries(study)), asked)
"""
WAITING = """
study <- lepton::connect(study = "registry")
testthat::expect_error(lepton::refresh_study(study), "approver at m1", class = "lepton_error")
"""


async def test_a_refresh_returns_the_versions_and_ends_queries_from_earlier_fits(rscript, tmp_path):
    (tmp_path / "moved.R").write_text(MOVED)
    (tmp_path / "waiting.R").write_text(WAITING)
    async with study_cluster(1, analyst=False) as net:
        async with owner(net.cluster["m1"]) as member:
            study = await start_following(net, member, tmp_path, name="registry")
            other = (await net.propose(EXACT, name="other")).hex()
            await member.studies.approve(other, data_set="rows", accept_exact=True)
        async with dashboard(net.cluster) as (m1, login, _):
            remote = {"LEPTON_REMOTE": login.address, "LEPTON_TOKEN": token_of(m1, "ana", "analyst")}
            Users(m1.folder).assign("ana", "study", study)
            Users(m1.folder).assign("ana", "study", other)

            await add_extract(net, "m1", tmp_path, 1)
            await rscript("moved.R", **remote)
            await add_extract(net, "m1", tmp_path, 10, sex="X")
            await rscript("waiting.R", **remote)
