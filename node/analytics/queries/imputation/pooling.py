"""Combines the results of a model's imputations by Rubin's rules (1987), as `mice::pool` does."""

import math
from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import multiply
from node.analytics.queries.regression.fitted import finite
from node.analytics.sums.procedure import Result

_UNPOOLED: Final = ("deviance", "null_deviance", "aic", "log_likelihood", "null_log_likelihood", "wald")
"""Their means are no basis for a test or a comparison."""
_OWN_RULES: Final = ("terms", "converged", "diverging", "vcov", "contrasts")
_LAMBDA_MIN: Final = 1e-4
"""As in `mice`, which keeps the degrees of freedom finite with it."""


def pool(results: Sequence[Result]) -> Result:
    """One result, with the keys of each. Any other number, such as a dispersion, is the mean of the imputations'."""
    first = results[0]
    if len({(tuple(term["name"] for term in each["terms"]), each["rank"]) for each in results}) > 1:
        raise AnalyticsError(
            "The imputations give the model different coefficients, because a level or a cell has rows in only some "
            "of them. Merge the rare levels, or remove the interaction."
        )
    df_complete = _complete_df(first)
    pooled = {key: _summarize(key, [each.get(key) for each in results]) for key in first if key not in _OWN_RULES}
    pooled["terms"] = _pool_estimates([each["terms"] for each in results], df_complete)
    pooled["converged"] = all(each["converged"] for each in results)
    pooled["diverging"] = list(dict.fromkeys(name for each in results for name in each["diverging"]))
    pooled["df_complete"] = df_complete
    if all("vcov" in each for each in results):
        pooled["vcov"] = _total_covariance(results)
        pooled["contrasts"] = _pool_estimates([each["contrasts"] for each in results], df_complete)
    return pooled


def rubin(estimates: Sequence[float], errors: Sequence[float], df_complete: int) -> Result:
    """One estimate with its standard error, its degrees of freedom, and its fraction of missing information."""
    count = len(estimates)
    mean = _mean(estimates)
    within = _mean([error * error for error in errors])
    between = math.fsum((each - mean) * (each - mean) for each in estimates) / (count - 1)
    added = (1 + 1 / count) * between
    total = within + added
    share = added / total if total else 0.0
    # Barnard and Rubin (1999).
    bounded_share = max(share, _LAMBDA_MIN)
    df_large_sample = (count - 1) / (bounded_share * bounded_share)
    df_observed = (df_complete + 1) / (df_complete + 3) * df_complete * (1 - bounded_share)
    df = df_large_sample * df_observed / (df_large_sample + df_observed)
    return {
        "estimate": mean,
        "std_error": math.sqrt(total),
        "df": df,
        "riv": added / within if within else None,
        "lambda": share,
        "fmi": share + (1 - share) * 2 / (df + 3),
    }


def _complete_df(result: Result) -> int:
    """The degrees of freedom without missing values. A Cox model counts its events, unless that would reveal them."""
    if "df_residual" in result:
        return max(int(result["df_residual"]), 1)
    size = result["nobs"] if result["events"] is None else result["events"]
    return max(int(size - result["rank"]), 1)


def _pool_estimates(tables: Sequence[Sequence[Result]], df_complete: int) -> list[Result]:
    records = []
    for own in zip(*tables, strict=True):
        estimates = [each["estimate"] for each in own]
        errors = [each["std_error"] for each in own]
        if None in estimates or None in errors:
            records.append(own[0] | dict.fromkeys(("estimate", "std_error", "df", "riv", "lambda", "fmi")))
        else:
            records.append(own[0] | rubin(estimates, errors, df_complete))
    return records


def _total_covariance(results: Sequence[Result]) -> list[list[float | None]]:
    """None becomes NaN, and so marks the coefficients that lack an estimate in any imputation."""
    count = len(results)
    estimates = np.array([[term["estimate"] for term in each["terms"]] for each in results], np.float64)
    within = sum(np.array(each["vcov"], np.float64) for each in results) / count
    deviations = estimates - sum(estimates) / count
    between = multiply(deviations.T, deviations) / (count - 1)
    return [list(map(finite, row)) for row in (within + (1 + 1 / count) * between).tolist()]


def _summarize(key: str, values: Sequence[Any]) -> Any:
    if key in _UNPOOLED or None in values:
        return None
    if all(each == values[0] for each in values):
        return values[0]
    if isinstance(values[0], float):
        return _mean(values)
    if isinstance(values[0], int):
        return round(_mean(values))
    raise AnalyticsError(
        f"The model's {key} differs between the imputations, so their coefficients cannot be pooled. If a term takes "
        "constants from the rows, such as a spline's knots, write them in the formula."
    )


def _mean(values: Sequence[float]) -> float:
    return math.fsum(values) / len(values)
