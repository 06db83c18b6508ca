# Figures in base graphics. `save_result(x, "figure.svg")` gives Lepton's own.

# What the server's figures have in place of a hidden count.
hidden_count <- -1

group_colours <- function(count) rep_len(grDevices::palette.colors(8)[c(6, 7, 4, 8, 2, 3, 1)], count)

plot.lepton_result <- function(x, ...) {
  fail("plot() draws models, survival curves, histograms and the balance in Table 1. For a validation, use save_result(x, \"figure.svg\").")
}

plot.lepton_km <- function(x, conf.int = TRUE, col = NULL, lty = 1, lwd = 1, xscale = 1, fun = NULL, xlab = NULL,
                           ylab = NULL, xlim = NULL, ylim = 0:1, mark.time = FALSE, risk.table = FALSE, ...) {
  steps <- tidy.lepton_km(x)
  at_risk <- if (risk.table) risk_sets(x, steps)
  if (risk.table) {
    margins <- graphics::par("mar")
    names_width <- max(graphics::strwidth(names(at_risk), "inches")) / graphics::par("csi")
    graphics::par(mar = c(max(margins[1], 5.5) + length(at_risk), max(margins[2], names_width + 2), margins[3:4]))
    on.exit(graphics::par(mar = margins))
  }
  if (!is.null(fun)) {
    if (!identical(fun, "event") || !is.null(steps$state)) fail('fun can only be "event", for survival curves.')
    steps[c("estimate", "conf.low", "conf.high")] <- 1 - steps[c("estimate", "conf.high", "conf.low")]
  }
  is_incidence <- !is.null(steps$state) || !is.null(fun)
  label <- do.call(paste, c(steps[intersect(c("strata", "state"), names(steps))], sep = ": "))
  curves <- if (length(label)) split(steps, factor(label, unique(label))) else list(steps)
  col <- rep_len(col %or% group_colours(length(curves)), length(curves))
  lty <- rep_len(lty, length(curves))
  graphics::plot(
    range(0, steps$time) / xscale, 0:1, type = "n", bty = "l", las = 1, xlim = if (!is.null(xlim)) xlim / xscale, ylim = ylim,
    xlab = xlab %or% paste0(x$report$figure$x_label, if (xscale != 1) paste(" /", xscale)),
    ylab = ylab %or% if (is_incidence) "Cumulative incidence" else "Survival probability", ...
  )
  ticks <- graphics::axTicks(1) * xscale
  # As in `plot.survfit`, only the axis is scaled, so `xlim` and later drawing use the data's unit.
  graphics::par(usr = graphics::par("usr") * c(xscale, xscale, 1, 1))
  if (risk.table) draw_risk_table(at_risk, ticks, if (length(at_risk) == length(curves)) col else "black")
  # A guarded study publishes some points of the curve, and nothing between them.
  is_exact <- identical(x$json$method, "exact")
  for (at in seq_along(curves)) {
    draw <- function(key, ...) {
      graphics::lines(c(0, curves[[at]]$time), c(!is_incidence, curves[[at]][[key]]), col = col[at], ...)
    }
    draw("estimate", type = if (is_exact) "s" else "b", lty = lty[at], lwd = lwd, pch = 20)
    censored <- curves[[at]][curves[[at]][["n.censor"]] > 0, ]
    if (mark.time) graphics::points(censored$time, censored$estimate, pch = 3, col = col[at])
    if (conf.int) for (key in c("conf.low", "conf.high")) draw(key, type = if (is_exact) "s" else "l", lty = 3)
  }
  corner <- if (is_incidence) "topleft" else "bottomleft"
  if (length(label)) graphics::legend(corner, names(curves), col = col, lty = lty, lwd = lwd, bty = "n")
  invisible(x)
}

# For each group, a function that gives its numbers at risk at some times, as `summary.survfit` does.
risk_sets <- function(x, steps) {
  if (!identical(x$json$method, "exact")) fail("A risk table needs an exact study. summary(fit) has approximate numbers.")
  group <- steps[["strata"]] %or% rep("All", nrow(steps))
  lapply(split(steps, factor(group, unique(group))), function(own) {
    own <- own[!duplicated(own$time), ]
    # Scaling a tick back can round it up.
    function(times) c(own$n.risk, 0)[findInterval(times * (1 - 1e-12), own$time, left.open = TRUE) + 1]
  })
}

draw_risk_table <- function(at_risk, times, col) {
  col <- rep_len(col, length(at_risk))
  left <- graphics::par("usr")[1]
  write <- function(text, line, ...) graphics::mtext(text, 1, 4 + line, cex = graphics::par("cex"), ...)
  write("Number at risk", 0, at = left, adj = 0, font = 2)
  for (at in seq_along(at_risk)) {
    write(paste0(names(at_risk)[at], "   "), at, at = left, adj = 1, col = col[at])
    write(round(at_risk[[at]](times)), at, at = times, col = col[at])
  }
}

# A meta-analysis has a panel for each term, with its sites and then the pooled estimate.
forest_rows <- function(figure) {
  keys <- c("label", "value", "low", "high")
  if (!length(figure[["panels"]])) return(as_frame(figure$estimates, keys))
  do.call(rbind, lapply(figure$panels, function(panel) {
    rows <- as_frame(panel$rows, keys)
    rows$label <- paste0(panel$title, ": ", rows$label)
    rows
  }))
}

plot.lepton_model <- function(x, xlab = x$report$figure$x_label, ...) {
  figure <- x$report$figure
  rows <- forest_rows(figure)
  if (!nrow(rows)) fail("This model has no estimate to draw.")
  y <- rev(seq_len(nrow(rows)))
  neutral <- as.numeric(figure$is_ratio)
  margins <- graphics::par(mai = replace(graphics::par("mai"), 2, max(graphics::strwidth(rows$label, "inches")) + 0.4))
  on.exit(graphics::par(margins))
  graphics::plot(
    range(neutral, rows[-1], finite = TRUE), c(0.5, nrow(rows) + 0.5), type = "n", bty = "n", yaxt = "n", xlab = xlab,
    ylab = "", log = if (figure$is_ratio) "x" else "", ...
  )
  graphics::abline(v = neutral, lty = 2, col = "grey50")
  graphics::segments(rows$low, y, rows$high, y)
  graphics::points(rows$value, y, pch = ifelse(is.na(rows$low), 0, 15))
  graphics::axis(2, y, rows$label, las = 1, tick = FALSE)
  invisible(x)
}

plot.lepton_histogram <- function(x, xlab = x$report$figure$x_label, ylab = NULL, ...) {
  ylab <- ylab %or% if (is.null(x$json[["weighted"]])) "Rows" else "Sum of weights"
  groups <- x$report$figure$groups
  if (!length(groups)) fail("This histogram has no bins to draw.")
  if (length(groups) > 1 && all(graphics::par("mfrow") == 1)) {
    panels <- graphics::par(mfrow = grDevices::n2mfrow(length(groups)))
    on.exit(graphics::par(panels))
  }
  # Bins differ in width, and the outer ones are unbounded, so each is a bar with its range below.
  for (group in groups) {
    edges <- as_vector(group$edges)
    low <- utils::head(edges, -1)
    high <- edges[-1]
    ranges <- ifelse(is.na(low), paste("<", high), ifelse(is.na(high), paste(">=", low), sprintf("[%s, %s)", low, high)))
    counts <- as_vector(group$counts)
    is_hidden <- counts %in% c(NA, hidden_count)
    heights <- replace(counts, is_hidden, 0)
    middles <- graphics::barplot(heights, names.arg = ranges, main = group$label, xlab = xlab, ylab = ylab, ...)
    # The result's notes describe these stars and dashes.
    graphics::text(middles, 0, ifelse(is_hidden, "*", ""), pos = 3, xpd = TRUE)
    for (at in which((is.na(low) | is.na(high)) & heights > 0)) {
      graphics::rect(middles[at] - 0.5, 0, middles[at] + 0.5, heights[at], border = "white", lty = 2)
    }
  }
  invisible(x)
}

# A balance plot: each variable's SMD, before and after any weighting.
plot.lepton_table1 <- function(x, threshold = 0.1, xlab = "Absolute standardized mean difference", ...) {
  if (length(x$json$groups) < 2) fail("A balance plot compares groups. Name them, as in ~ age + sex | treated.")
  keys <- if (is.null(x$json[["weighted"]])) c(Unweighted = "smd") else c(Unweighted = "unweighted_smd", Weighted = "smd")
  rows <- as_frame(x$json$variables, c("name", keys))
  if (anyNA(rows)) warning("Some SMDs are infinite, undefined or hidden, and are not drawn. print(x) shows which.", call. = FALSE)
  y <- rev(seq_len(nrow(rows)))
  symbols <- c(1, 16)[seq_along(keys)]
  margins <- graphics::par(mai = replace(graphics::par("mai"), 2, max(graphics::strwidth(rows$name, "inches")) + 0.4))
  on.exit(graphics::par(margins))
  graphics::plot(range(0, threshold, rows[-1], finite = TRUE), c(0.5, nrow(rows) + 0.5), type = "n", bty = "n", yaxt = "n",
                 xlab = xlab, ylab = "", ...)
  graphics::abline(v = threshold, lty = 2, col = "grey50")
  graphics::matpoints(rows[-1], y, pch = symbols, col = "black")
  graphics::axis(2, y, rows$name, las = 1, tick = FALSE)
  graphics::legend("bottom", names(keys), pch = symbols, horiz = TRUE, bty = "n", inset = c(0, 1), xpd = TRUE)
  invisible(x)
}
