"""Recommends items by matrix factorization. The members average the item table, and each keeps its customer table."""

import csv
from pathlib import Path

import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import lepton

DIMENSIONS = 8
TOP = 10
PENALTY = 0.1

catalogue = Path("catalogue.txt").read_text().split()
item_rows = {item: row for row, item in enumerate(catalogue)}

baskets: dict[int, list[int]] = {}
with Path(lepton.data_path(default="january/north.csv")).open() as file:
    for purchase in csv.DictReader(file):
        basket = baskets.setdefault(int(purchase["customer"]), [])
        basket.append(item_rows[purchase["item"]])

# Each customer's last purchase is held out.
train_pairs = torch.tensor([(customer, item) for customer, basket in baskets.items() for item in basket[:-1]])
held_out_pairs = torch.tensor([(customer, basket[-1]) for customer, basket in baskets.items()])
loader = DataLoader(TensorDataset(*train_pairs.T), batch_size=128, shuffle=True)

torch.manual_seed(0)
items = nn.Embedding(len(catalogue), DIMENSIONS)
nn.init.normal_(items.weight, std=0.1)
# A row's index is the customer's number.
customers = nn.Embedding(max(baskets) + 1, DIMENSIONS)
nn.init.zeros_(customers.weight)
model = nn.ModuleDict({"item": items, "customer": customers})
# The rate is high because the loss is a mean over a batch, in which most customers appear at most once.
optimizer = torch.optim.SGD(model.parameters(), lr=10, momentum=0.5)

is_bought = torch.zeros(customers.num_embeddings, len(catalogue), dtype=torch.bool)
is_bought[train_pairs[:, 0], train_pairs[:, 1]] = True


@torch.no_grad()
def validate() -> dict[str, tuple[float, int]]:
    """Rank each held-out item among the items that its customer has not bought before."""
    customer, item = held_out_pairs.T
    scores = customers(customer) @ items.weight.T
    loss = nn.functional.cross_entropy(scores, item, reduction="sum")
    scores[is_bought[customer]] = -torch.inf
    is_hit = scores.topk(TOP).indices == item.unsqueeze(1)
    ranks = torch.arange(1, TOP + 1)
    gains = is_hit / torch.log2(ranks + 1)
    return {
        "loss": (loss.item(), len(item)),
        "ndcg": (gains.sum().item(), len(item)),
        "hit_rate": (is_hit.sum().item(), len(item)),
    }


for epoch in lepton.rounds(
    model,
    examples=len(train_pairs),
    evaluate=validate,
    validation_examples=len(held_out_pairs),
    exclude=["customer.weight"],
    keep=[optimizer],
    default=15,
):
    for customer, item in loader:
        tastes = customers(customer)
        loss = nn.functional.cross_entropy(tastes @ items.weight.T, item)
        size = tastes.square().sum(1) + items(item).square().sum(1)
        optimizer.zero_grad()
        (loss + PENALTY * size.mean()).backward()
        optimizer.step()
    print(f"epoch {epoch}: last batch's loss {loss.item():.3f}")
