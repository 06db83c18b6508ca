"""Gradient boosting on binned rows in plain floating point, with every candidate split tried on the rows themselves."""

import itertools

import numpy as np
from scipy.special import expit, softmax

from node.learning.trees.objectives import child_weight_of


def naive_boosting(recipe, bins, categorical, labels, weights, base):
    """Return the margins of the training rows. Every tree may use every column."""
    settings, margins = recipe.model, np.tile(base, (len(labels), 1))
    waiting, growing = settings.n_estimators, []
    while waiting or growing:
        if waiting and (settings.pipeline or not growing):
            growing.append((0, [[np.ones(len(labels), bool)] for _ in base]))
            waiting -= 1
        pairs = np.stack(_derivatives(recipe, margins, labels)) * weights[:, None]
        candidates = list(_candidates(bins, categorical))
        growing = [
            (depth + 1, [_deepen(recipe, leaves, candidates, pairs[:, :, at]) for at, leaves in enumerate(trees)])
            for depth, trees in growing
        ]
        if growing[0][0] == settings.max_depth:
            for output, leaves in enumerate(growing.pop(0)[1]):
                for rows in leaves:
                    gradient, hessian = pairs[:, rows, output].sum(axis=1)
                    denominator = max(hessian, child_weight_of(recipe)) + settings.reg_lambda
                    margins[rows, output] -= settings.learning_rate * _shrunk(gradient, settings) / denominator
    return margins


def _derivatives(recipe, margins, labels):
    if not recipe.is_classification:
        return margins - labels[:, None], np.ones_like(margins)
    if margins.shape[1] == 1:
        return expit(margins) - labels[:, None], expit(margins) * expit(-margins)
    shares = softmax(margins, axis=1)
    return shares - np.eye(margins.shape[1])[labels.astype(int)], 2 * shares * (1 - shares)


def _candidates(bins, categorical):
    for column, is_categorical in zip(bins.T, categorical, strict=True):
        values = np.unique(column[~np.isnan(column)])
        for size in range(len(values) + 1):
            for chosen in itertools.combinations(values, size) if is_categorical else [values[:size]]:
                yield np.isin(column, chosen) | np.isnan(column)
                yield np.isin(column, chosen)


def _deepen(recipe, leaves, candidates, pairs):
    def score(rows):
        gradient, hessian = pairs @ rows.T
        scores = _shrunk(gradient, recipe.model) ** 2 / (hessian + recipe.model.reg_lambda)
        return np.where(hessian >= child_weight_of(recipe), scores, -np.inf)

    deeper, lefts = [], np.array(candidates)
    for rows in leaves:
        gains = score(rows & lefts) + score(rows & ~lefts) - max(score(rows), 0)
        left = lefts[gains.argmax()]
        deeper += [rows & left, rows & ~left] if gains.max() > max(recipe.model.gamma, 1e-6) else [rows]
    return deeper


def _shrunk(gradient, settings):
    return np.sign(gradient) * np.maximum(np.abs(gradient) - settings.reg_alpha, 0)
