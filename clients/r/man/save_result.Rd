\name{save_result}
\alias{save_result}
\alias{fed_result}
\alias{fed_cancel}
\alias{as.data.frame.lepton_result}
\alias{tidy}
\alias{glance}
\title{Use, Save and Fetch Results}
\description{
  A result prints its tables and notes. \code{x$id} is its query's id, and \code{x$json} has every number by name.

  A query continues if you interrupt R. \code{fed_result} fetches its result without using the quota, and
  \code{fed_cancel} ends it.
}
\usage{
save_result(x, file)
fed_result(study, query)
fed_cancel(study, query)
\method{as.data.frame}{lepton_result}(x, row.names = NULL, optional = FALSE, table = 1, \dots)
}
\arguments{
  \item{x}{The result of a query.}
  \item{file}{A name that ends in \file{.html}, \file{.xlsx}, \file{.csv}, \file{.svg}, \file{.txt} or \file{.json}.
    \command{lepton verify} checks an HTML page against the ledger.}
  \item{study}{The result of \code{\link{connect}}.}
  \item{query}{A query's id, or a prefix of it.}
  \item{table}{The position or the title of one of the result's tables.}
  \item{row.names, optional, \dots}{Ignored.}
}
\value{\code{as.data.frame} and \code{tidy} return a table with its numbers at full precision.}
\examples{
\dontrun{
save_result(fit, "fit.html")
fed_result(study, queries(study)$id[1])
}
}
