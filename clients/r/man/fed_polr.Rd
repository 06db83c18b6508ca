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
         cohort = NULL, spend = NULL, dry_run = FALSE, again = FALSE, Hess = TRUE)
fed_glm_nb(study, formula, subset = NULL, weights = NULL, robust = FALSE, ref = NULL,
           cohort = NULL, spend = NULL, dry_run = FALSE, again = FALSE)
fed_risks(fit, column)
fed_auc(fit)
}
\arguments{
  \item{Hess}{It has no effect, since every fit has standard errors.}
  \item{study, formula, subset, weights, robust, ref, cohort, spend, dry_run, again}{As in \code{\link{fed_glm}}.}
  \item{fit}{A binomial model from \code{fed_glm}.}
  \item{column}{The name of a categorical column in its formula.}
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
