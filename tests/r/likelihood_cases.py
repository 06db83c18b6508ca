"""Models of the public data sets in `likelihoods.R`, each with the call that fits it in R."""


def case(data, kind, formula, call, scale=None, **options):
    """If R cannot fit a badly scaled model, `call` rescales columns, and the matrix `scale` converts its coefficients."""
    return {"data": data, "kind": kind, "formula": formula, "call": call, "scale": scale, "options": options}


def lmer(data, formula, *, ml=False):
    return case(data, "mixed", formula, f"tight_lmer({formula}, rows, REML = {str(not ml).upper()})", ml=ml)


def glmer(data, formula, family, nagq=1):
    call = f"tight_glmer({formula}, rows, {family}, nAGQ = {nagq})"
    return case(data, "mixed", formula, call, family=family, nagq=nagq)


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
    glmer("births", "low ~ smoke + ht + (1 | site)", "binomial"),
    glmer("epilepsy", "y ~ trt + log(base) + period + (1 | subject)", "poisson"),
    glmer("epilepsy", "y ~ trt + offset(log(base)) + (1 | subject)", "poisson", nagq=7),
    glmer("quine", "Days ~ Eth + (1 | site)", "poisson"),
]
