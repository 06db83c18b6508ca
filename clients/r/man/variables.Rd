\name{variables}
\alias{variables}
\alias{ifelse}
\alias{pmin}
\alias{pmax}
\title{Add Columns and Choose Rows}
\description{
  In an exact study, \code{study$age}, \code{fitted(fit)} and \code{predict(fit)} are variables that the sites compute.
  Combine them with operators, mathematical functions, \code{is.na}, \code{cut} and the functions below, and assign the
  result to a new column. \code{with}, \code{transform} and \code{subset} take any expression that a query does.
}
\usage{
ifelse(test, yes, no)
pmin(\dots)
pmax(\dots)
}
\arguments{
  \item{test, yes, no, \dots}{Variables of one study, or single values. Without a variable, R's own function is called.}
}
\details{
  \code{summary}, \code{mean}, \code{weighted.mean}, \code{median}, \code{quantile}, \code{sum}, \code{min}, \code{max}
  and \code{range} of a variable each ask one query, and return numbers. If you use such a number in a later query, every
  member can read it.

  \code{study$login}, \code{study$study}, \code{study$user} and \code{study$org} describe the connection. For a column
  with one of these names, use \code{with}.
}
\value{A variable, or the result of R's own function.}
