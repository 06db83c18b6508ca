# Writes public data sets, dealt to four sites, and R's tightly converged fits of the models in cases.json.
suppressMessages({ library(lme4); library(MASS) })

# The badly scaled columns are seconds since 1970, an outcome far from 0, and a weight in micrograms.
sleep <- transform(sleepstudy[-(1:25 * 7), ], id = Subject, stamp = 1.7e9 + 86400 * Days, micros = 1e9 + 1e3 * Reaction)
tables <- list(
  sleep = list(sleep, sleep$id),
  dyestuff = list(Dyestuff2, Dyestuff2$Batch),
  oats = list(transform(oats, plot = paste(B, V), nitrogen = as.numeric(sub("cwt", "", N))), oats$B),
  growth = list(as.data.frame(nlme::Orthodont), nlme::Orthodont$Subject),
  machines = list(as.data.frame(nlme::Machines), nlme::Machines$Worker),
  bacteria = list(transform(bacteria, ill = as.integer(y == "y")), bacteria$ID),
  herds = list(cbpp, cbpp$herd),
  epilepsy = list(epil, epil$subject),
  quine = list(quine, seq_len(nrow(quine))),
  insurance = list(Insurance, seq_len(nrow(Insurance))),
  births = list(transform(birthwt, micrograms = lwt * 4.536e8), seq_len(nrow(birthwt))),
  housing = list(housing, seq_len(nrow(housing)) %/% 3)
)
for (name in names(tables)) {
  rows <- tables[[name]][[1]]
  rows$site <- paste0("m", as.integer(factor(tables[[name]][[2]])) %% 4 + 1)
  write.csv(rows, paste0(name, ".csv"), row.names = FALSE)
}

optimizer <- list(optimizer = "bobyqa", optCtrl = list(rhoend = 1e-11, maxfun = 1e5))
tight_lmer <- function(...) lmer(..., control = do.call(lmerControl, optimizer))
tight_glmer <- function(...) glmer(..., control = do.call(glmerControl, c(optimizer, tolPwrss = 1e-13)))
tight <- glm.control(1e-14, 500)

record <- function(case) {
  rows <- read.csv(paste0(case$data, ".csv"), stringsAsFactors = TRUE)
  fit <- eval(str2lang(case$call))
  is_mixed <- inherits(fit, "merMod")
  estimates <- if (is_mixed) fixef(fit) else c(coef(fit), fit$zeta)
  scale <- if (is.null(case$scale)) diag(length(estimates)) else eval(str2lang(case$scale))
  covariance <- scale %*% as.matrix(vcov(fit)) %*% t(scale)
  r <- list(estimates = I(c(scale %*% estimates)), errors = I(sqrt(diag(covariance))), values = list())
  if (is_mixed) r$values$singular <- isSingular(fit)
  if (!is.null(case$scale)) return(r)
  r$names <- I(names(estimates))
  r$values$aic <- AIC(fit)
  r$values$log_likelihood <- c(logLik(fit))
  if (is_mixed) {
    r$variances <- I(as.data.frame(VarCorr(fit))$vcov)
    if (isGLMM(fit) && family(fit)$family == "poisson" && getME(fit, "devcomp")$dims[["nAGQ"]] > 1) {
      # With quadrature, lme4 leaves out the saturated model's likelihood.
      saturated <- sum(dpois(getME(fit, "y"), getME(fit, "y"), log = TRUE))
      r$values[c("aic", "log_likelihood")] <- list(AIC(fit) - 2 * saturated, c(logLik(fit)) + saturated)
    }
  }
  if (inherits(fit, "glm")) {
    r$values <- c(r$values, deviance = fit$deviance, null_deviance = fit$null.deviance,
                  dispersion = summary(fit)$dispersion, theta = fit$theta)
    r$theta_error <- fit$SE.theta
    r$p <- coef(summary(fit))[2, 4]
  }
  r
}
fits <- lapply(jsonlite::read_json("cases.json"), record)
jsonlite::write_json(fits, "fits.json", auto_unbox = TRUE, digits = NA, na = "null")
