\name{fed_polr}
\alias{fed_polr}
\alias{fed_glm_nb}
\alias{fed_risks}
\alias{fed_auc}
\title{Ordinal and Negative Binomial Models, Adjusted Risks and the AUC}
\description{
  \code{fed_polr} and \code{fed_glm_nb} fit the models of \code{polr} and \code{glm.nb} in \pkg{MASS}. \code{fed_risks}
  averages the predictions of a binomial model at each level of a column, and \code{fed_auc} gives its area under the ROC
  curve. Each asks one query of an exact study.
}
\usage{
fed_polr(study, formula, subset = NULL, weights = NULL, robust = FALSE, ref = NULL,
         cohort = NULL, spend = NULL, dry_run = FALSE, again = FALSE, \dots)
fed_glm_nb(study, formula, subset = NULL, weights = NULL, robust = FALSE, ref = NULL,
           cohort = NULL, spend = NULL, dry_run = FALSE, again = FALSE, \dots)
fed_risks(fit, column)
fed_auc(fit)
}
\arguments{
  \item{study, formula, subset, weights, robust, ref, cohort, spend, dry_run, again, \dots}{As in \code{\link{fed_glm}}.}
  \item{fit}{A binomial model from \code{fed_glm}.}
  \item{column}{The name of a categorical column in its formula.}
}
\details{
  For an ordinal model, \code{anova(fit)} has sequential Wald tests. \code{drop1(fit)} asks another query, and gives
  Wald and likelihood-ratio tests. With robust errors, it gives only Wald tests.
}
\value{
  A fit is a \link[=save_result]{result} with \code{zeta}, or with \code{theta} and \code{SE.theta}. \code{fed_risks}
  returns a data frame of the risks, their differences and their ratios.
}
\examples{
\dontrun{
fed_polr(study, factor(pain, levels = c("none", "mild", "severe")) ~ arm + age)
fed_risks(fed_glm(study, died ~ arm + age, binomial), "arm")
}
}
