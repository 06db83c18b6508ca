\name{catalog}
\alias{catalog}
\title{Find Variables in the Members' Tables}
\description{
  Lists the variables of all members' registered tables. It needs no study, and publishes nothing.
}
\usage{
catalog(study, word = NULL)
}
\arguments{
  \item{study}{The result of \code{\link{connect}}.}
  \item{word}{Keeps the variables that have it in their name or meaning, and all those of a data set that has it in its
    name or label. \code{"north/"} selects one member. Case is ignored.}
}
\value{
  A data frame with a row for each variable of each data set: \code{member}, \code{data_set}, \code{version},
  \code{name} and \code{type}. A published schema adds \code{unit}, \code{levels}, \code{least}, \code{most} and
  \code{meaning}, which are otherwise \code{NA}.
}
\examples{
\dontrun{
variables <- catalog(connect("https://lepton.north.example"), "cholesterol")
table(variables$name, variables$member)
}
}
