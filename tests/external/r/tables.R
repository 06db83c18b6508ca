# Tables from R's `survival` package, each divided among four sites. The values are unchanged.
library(survival)

sites <- paste0("m", 1:4)
in_blocks <- function(id, shares) sites[findInterval(rank(id, ties.method = "min") / length(id), cumsum(shares), left.open = TRUE) + 1]

tables <- list(
  udca = transform(survival::udca, site = in_blocks(id, c(0.5, 0.3, 0.17))),
  cgd = transform(survival::cgd, site = sites[hos.cat], center = NULL, hos.cat = NULL),
  pbc = transform(survival::pbc, site = in_blocks(id, c(0.4, 0.3, 0.2)), sex = as.character(sex), id = NULL),
  rotterdam = transform(survival::rotterdam, site = sites[findInterval(year, c(1987, 1990, 1992)) + 1])
)
tables$guarded <- tables$rotterdam[c("age", "meno", "size", "dtime", "death", "site")]

write_tables <- function() {
  for (name in names(tables)) for (site in sites) {
    own <- tables[[name]][tables[[name]]$site == site, names(tables[[name]]) != "site"]
    write.csv(own, sprintf("%s-%s.csv", name, site), row.names = FALSE)
  }
}
