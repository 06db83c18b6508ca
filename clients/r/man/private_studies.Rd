\name{private_studies}
\alias{private_studies}
\title{Differentially Private Studies}
\description{In a private study, each query pays a share of the study's budget, and its result has noise.}
\details{
  \describe{
    \item{\code{spend}}{The share of the whole budget, as a string such as \code{"30\%"}. Other studies reject it.}
    \item{\code{dry_run}}{Returns only the cost and the expected noise, for free. \code{as.data.frame} extracts them.}
    \item{\code{again}}{Pays for new noise. Without it, a repeated call returns its earlier result for free.}
  }
  \code{studies(study)} has the share that remains. Only the \code{fed_} functions with \code{spend} pay, and
  \code{update}, which calls one.

  If the study has a unit, each of a person's n selected rows counts 1/n, as with \code{weights = 1 / n}. This is not an
  analysis of person means.

  A fit's \code{summary}, \code{vcov}, \code{confint} and \code{tidy} include the noise, and use the normal
  distribution. \code{noise.share} is the part of an interval's width that is due to noise. \code{nobs} is noisy too.
  \code{logLik}, \code{AIC}, \code{deviance}, \code{anova}, \code{drop1} and \code{fed_contrast} are errors.
}
\examples{
\dontrun{
fed_glm(study, disease ~ age + sex, family = binomial, spend = "30\%", dry_run = TRUE)
fit <- fed_glm(study, disease ~ age + sex, family = binomial, spend = "30\%")
tidy(fit, conf.int = TRUE)
}
}
