\name{refresh_study}
\alias{refresh_study}
\title{Move a Study to the Latest Data}
\description{
  Moves a study to the latest version of each owner's data set, like \command{lepton study refresh}. It waits for the
  owners that follow the study. If others must approve the refresh, it fails with their names, and the study keeps its
  earlier data until they have. You can repeat the call at any time.

  A result belongs to the rows that it was computed on. After a refresh or an opt-out, functions that ask again
  from an earlier result, such as \code{drop1}, \code{fed_contrast} and \code{update}, stop with an error of class
  \code{lepton_data_changed}.
}
\usage{
refresh_study(study, accept = NULL)
}
\arguments{
  \item{study}{The result of \code{\link{connect}}. Connect by the study's name, because a refresh has a new id.}
  \item{accept}{Findings to go on despite, such as \code{"join-outdated"}. The error names the value to pass. This
    accepts nothing on behalf of an owner.}
}
\value{A data frame with each \code{site}, its \code{data_set}, the \code{version} in use and the \code{date} of that
  version's registration. They are \code{NA} for a site that has approved a file.}
\examples{
\dontrun{
study <- connect("https://lepton.north.example", study = "Heart registry")
refresh_study(study)
fed_count(study)
}
}
