\name{connect}
\alias{connect}
\alias{studies}
\alias{columns}
\alias{queries}
\alias{lepton}
\alias{lepton-package}
\title{Connect to a Study}
\description{
  \code{connect} checks your token with your organisation's Lepton member. \code{studies} lists the member's
  studies, \code{columns} a study's columns, and \code{queries} its recent queries.
}
\usage{
connect(url = Sys.getenv("LEPTON_REMOTE"), study = NULL, token = NULL, ca_file = NULL)
studies(study)
columns(study)
queries(study)
}
\arguments{
  \item{url}{The address of the member's dashboard. It must use HTTPS, except on loopback.}
  \item{study}{For \code{connect}, a study's name, which follows its amendments, or a prefix of its id. By default, the
    only one that you are assigned to. For the other functions, the result of \code{connect}.}
  \item{token}{By default, the environment variable \env{LEPTON_TOKEN}, or else the token that \command{lepton login}
    stored. It is never saved with the connection or a result.}
  \item{ca_file}{A PEM file of certificates to trust instead of the system's. By default, \env{LEPTON_CA_FILE}.}
}
\value{\code{connect} returns the first argument of every query. The other functions return data frames.}
\section{Errors}{
  Errors have the class \code{lepton_error}. Those from the server also have a class such as
  \code{lepton_query_blocked} (with the fields \code{query} and \code{rule}), \code{lepton_query_failed},
  \code{lepton_unauthorized}, \code{lepton_forbidden} or \code{lepton_daemon_unreachable}. A result's notes are warnings
  of the class \code{lepton_warning}.
}
\seealso{\code{\link{fed_table1}}, \code{\link{fed_glm}}, \code{\link{fed_survfit}}, \code{\link{save_result}}}
\examples{
\dontrun{
study <- connect("https://lepton.north.example")
columns(study)
}
}
