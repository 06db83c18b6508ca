\name{fed_lmer}
\alias{fed_lmer}
\alias{fed_glmer}
\alias{fed_varcorr}
\alias{fed_is_singular}
\title{Mixed Models}
\description{
  Fit a mixed model to the pooled rows of an exact study, as \code{lmer} and \code{glmer} of \pkg{lme4} do. The groups are
  the sites, one column within sites, or both. Equal ids at two sites are different groups.
}
\usage{
fed_lmer(study, formula, REML = TRUE, subset = NULL, ref = NULL, cohort = NULL,
         spend = NULL, dry_run = FALSE, again = FALSE, \dots)
fed_glmer(study, formula, family, nAGQ = 1, subset = NULL, ref = NULL, cohort = NULL,
          spend = NULL, dry_run = FALSE, again = FALSE, \dots)
fed_varcorr(fit)
fed_is_singular(fit)
}
\arguments{
  \item{study, subset, ref, cohort, spend, dry_run, again, \dots}{As in \code{\link{fed_glm}}.}
  \item{formula}{A formula with terms such as \code{(1 + time | id)}. \code{fed_glmer} takes one random intercept.}
  \item{REML}{Whether to maximize the restricted likelihood.}
  \item{family}{\code{binomial} or \code{poisson}, with the default link.}
  \item{nAGQ}{The number of quadrature nodes, from 1 to 25.}
  \item{fit}{The result of \code{fed_lmer} or \code{fed_glmer}.}
}
\details{
  A fit has the methods of \code{\link{fed_glm}}, and also \code{fixef}, \code{VarCorr}, \code{sigma}, \code{isSingular},
  \code{isREML}, \code{ngrps} and \code{refitML}. Only a linear fit with \code{REML = FALSE} has a \code{deviance}.
  The effects of single groups stay at their sites, so \code{coef} gives the fixed effects, and \code{predict} needs
  \code{re.form = NA}. \code{confint} has only the fixed effects. \code{tidy(fit, effects = c("fixed", "ran_pars"))} adds
  the standard deviations and correlations.

  \code{anova(fit)} has sequential Wald tests, with chi-square p-values. For a linear model, the F values are those of
  \pkg{lme4}. \code{drop1(fit)} asks one query for each term, and gives likelihood-ratio tests. It repeats a REML fit by
  maximum likelihood, and so does \code{anova(smaller, larger)}.
}
\value{A \link[=save_result]{result}. \code{fed_varcorr} returns the data frame of \code{as.data.frame(VarCorr(fit))}.}
\examples{
\dontrun{
fit <- fed_lmer(study, score ~ months * arm + (1 + months | id))
fed_varcorr(fit)
}
}
