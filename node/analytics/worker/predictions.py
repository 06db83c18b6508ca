"""Applies the coefficients of earlier fits to a site's rows."""

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from node.analytics.data.cohorts import filtered, select_rows
from node.analytics.data.computed_columns import with_derived
from node.analytics.data.site import Site
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.design import Design, column_values
from node.analytics.spec.derived import query_statistics, with_expressions
from node.analytics.spec.earlier_fits import EarlierFit
from node.analytics.spec.expressions.predictions import Prediction
from node.analytics.spec.pooled import ResolvedPlan
from node.analytics.spec.query import Analysis


def with_predictions(site: Site, fits: Mapping[str, EarlierFit], sites: tuple[str, ...], owner: str) -> Site:
    """The site with each fit's predictions in its frame. `fits` has the order of `needed_fits`."""
    for id_, fit in fits.items():
        with np.errstate(all="ignore"):
            predictor = _linear_predictor(site, fit, sites, owner)
            means = fit.query.distribution.link.inverse(predictor)
        added = {Prediction(id_, is_mean=False): predictor, Prediction(id_, is_mean=True): means}
        site = replace(site, frame=replace(site.frame, predictions={**site.frame.predictions, **added}))
    return site


def _linear_predictor(site: Site, fit: EarlierFit, sites: tuple[str, ...], owner: str) -> Array:
    """As with R's `na.exclude`, it is missing in the rows that the fit did not use."""
    query = fit.query
    constants = dict(zip(query_statistics(query), fit.statistics, strict=True))
    plan = with_expressions(ResolvedPlan.of(site.plan, constants), query.computed_columns)
    frame = with_derived(plan, site.frame, site.choices.omit)
    is_used, _ = filtered(plan, query, frame, site.numbering.to_mask(site.kept), owner)
    used = select_rows(plan, query, frame, is_used, sites.index(owner))

    analysis = Analysis(plan, query, sites)
    design = Design(analysis, query).with_levels(fit.levels)
    predictor = np.full(frame.rows, np.nan)
    predictor[is_used] = design.predictor(np.array(fit.estimates), used)
    if query.exposure is not None:
        predictor[is_used] += np.log(column_values(analysis, query.exposure, used))
    return predictor
