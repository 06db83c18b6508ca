"""Models of the public data sets in `likelihoods.R`, each with the call that fits it in R."""


def case(data, kind, formula, call, scale=None, **options):
    """For a badly scaled model, `call` rescales columns, and the matrix `scale` converts its coefficients."""
    return {"data": data, "kind": kind, "formula": formula, "call": call, "scale": scale, "options": options}


def lmer(data, formula, *, ml=False):
    return case(data, "mixed", formula, f"tight_lmer({formula}, rows, REML = {str(not ml).upper()})", ml=ml)


def glmer(data, formula, family, nagq=1):
    call = f"tight_glmer({formula}, rows, {family}, nAGQ = {nagq})"
    return case(data, "mixed", formula, call, family=family, nagq=nagq)


def glm(data, formula, family, link=None, start=None):
    r_family = f"{family.replace('gamma', 'Gamma')}({repr(link) if link else ''})"
    call = f"glm({formula}, {r_family}, rows, start = {start or 'NULL'}, control = tight)"
    return case(data, "glm", formula, call, family=family, link=link)


def glm_nb(data, formula, weights=None):
    call = f"glm.nb({formula}, rows, weights = {weights or 'NULL'}, control = glm.control(1e-12, 500))"
    return case(data, "glm", formula, call, family="negative-binomial", weights=weights)


def polr(data, formula, in_r=None, scale=None, weights=None):
    control = "list(reltol = 1e-16, maxit = 1000)"
    call = f"polr({in_r or formula}, rows, weights = {weights or 'NULL'}, Hess = TRUE, control = {control})"
    return case(data, "ordinal", formula, call, scale, weights=weights)


CASES = [
    lmer("sleep", "Reaction ~ Days + (Days | id)"),
    lmer("sleep", "Reaction ~ Days + (1 + Days | id)", ml=True),
    lmer("sleep", "Reaction ~ Days + (Days || id)"),
    lmer("sleep", "Reaction ~ (Days | id)"),
    lmer("sleep", "log(Reaction) ~ Days + (1 | id) + (Days | site)"),
    case(
        "sleep",
        "mixed",
        "micros ~ stamp + (stamp | id)",
        "tight_lmer(I(micros / 1e3) ~ Days + (Days | id), rows)",
        scale="1e3 * rbind(c(1, -1.7e9 / 86400), c(0, 1 / 86400))",
    ),
    lmer("dyestuff", "Yield ~ 1 + (1 | Batch)"),
    lmer("oats", "Y ~ nitrogen + V + (1 | site/plot)"),
    lmer("oats", "Y ~ 0 + V + (1 | site)", ml=True),
    lmer("oats", "Y ~ nitrogen + (nitrogen | plot)"),
    lmer("growth", "distance ~ age * Sex + (age + I(age^2) | Subject)"),
    lmer("machines", "score ~ Machine + (0 + Machine | Worker)"),
    glmer("bacteria", "ill ~ trt + week + (1 | ID)", "binomial"),
    glmer("bacteria", "ill ~ trt + I(week > 2) + (1 | ID)", "binomial", nagq=9),
    case(
        "births",
        "mixed",
        "low ~ micrograms + (1 | age)",
        "tight_glmer(low ~ I(lwt / 100) + (1 | site:age), rows, binomial)",
        scale="diag(c(1, 1 / 4.536e10))",
        family="binomial",
    ),
    glmer("herds", "cbind(incidence, size - incidence) ~ factor(period) + (1 | herd)", "binomial"),
    glmer("births", "low ~ smoke + ht + (1 | site)", "binomial"),
    glmer("epilepsy", "y ~ trt + log(base) + period + (1 | subject)", "poisson"),
    glmer("epilepsy", "y ~ trt + offset(log(base)) + (1 | subject)", "poisson", nagq=7),
    glmer("quine", "Days ~ Eth + (1 | site)", "poisson"),
    glm("quine", "Days ~ Sex + Age + Eth", "quasipoisson"),
    glm("insurance", "Claims ~ District + offset(log(Holders))", "quasipoisson"),
    glm("births", "ftv ~ micrograms + smoke", "quasipoisson"),
    glm("sleep", "Reaction ~ stamp", "gamma"),
    glm("births", "bwt ~ micrograms + smoke", "gamma", "log"),
    glm("oats", "Y ~ nitrogen + V", "gamma", "identity"),
    glm("births", "low ~ micrograms + smoke", "binomial", "probit"),
    glm("births", "low ~ smoke + factor(race)", "binomial", "log", start="c(-1, 0, 0, 0)"),
    glm("bacteria", "ill ~ trt + week", "binomial", "identity", start="c(0.8, 0, 0, 0)"),
    glm("quine", "Days ~ Sex + Eth", "poisson", "identity"),
    glm("sleep", "Reaction ~ Days", "gaussian", "log"),
    glm_nb("quine", "Days ~ Sex + Age + Eth"),
    glm_nb("epilepsy", "y ~ trt + offset(log(base))", weights="period"),
    glm_nb("births", "ftv ~ micrograms + age"),
    polr("housing", 'factor(Sat, levels = c("Low", "Medium", "High")) ~ Infl + Type + Cont', weights="Freq"),
    polr("quine", "Age ~ Sex * Eth + log(Days + 1)"),
    polr("births", "ftv ~ micrograms", "factor(ftv) ~ I(lwt / 100)", scale="diag(c(1 / 4.536e10, rep(1, 5)))"),
]
