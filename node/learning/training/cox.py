"""The loss of the Cox proportional hazards model (Cox, 1972), with Breslow's (1974) handling of tied times."""

import torch


def cox_loss(scores: torch.Tensor, labels: torch.Tensor, weights: torch.Tensor | None = None) -> torch.Tensor:
    """The negative log partial likelihood of a batch, divided by its number of rows.

    Dividing by rows rather than events makes FedAvg, which weights members by rows, follow the gradient of the Cox
    model stratified by member. A batch without events has loss 0 and gradient 0.

    Args:
        scores: Log relative hazards, of shape (rows,).
        labels: Times, with the sign bit set for censored rows.
        weights: Positive sample weights, which apply to both events and risk sets.
    """
    negated_times, order = (-labels.abs()).sort(stable=True)
    scores, events = scores[order], ~labels[order].signbit()
    weights = torch.ones_like(scores) if weights is None else weights[order]
    # Latest first, so a row's risk set is the prefix that ends with the last row of the same time.
    ends = torch.searchsorted(negated_times, negated_times, right=True) - 1
    log_risk = (scores + weights.log()).logcumsumexp(0)[ends]
    return ((log_risk - scores) * weights * events).mean()
