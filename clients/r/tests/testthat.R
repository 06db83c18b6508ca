library(testthat)
library(lepton)

test_check("lepton")
