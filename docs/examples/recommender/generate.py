"""Writes a catalogue and the purchases at four shops. The data is synthetic, and the same in every run."""

import argparse
from pathlib import Path

import numpy as np

SHOPS = ["north", "east", "south", "west"]
DEPARTMENTS = ["baby", "books", "garden", "kitchen", "music", "office", "pets", "sports", "tools", "toys"]
ITEMS_PER_DEPARTMENT = 30
PURCHASES_PER_CUSTOMER = 10
EXCLUSIVE_ITEM = "gift-box"

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("folder", type=Path)
parser.add_argument("--customers", type=int, default=600, help="in all; a higher number keeps the earlier customers")
args = parser.parse_args()
random = np.random.default_rng(0)

items = [f"{department}-{number:02}" for department in DEPARTMENTS for number in range(ITEMS_PER_DEPARTMENT)]
# The items of one department appeal to similar tastes.
department_traits = random.normal(size=(len(DEPARTMENTS), 8))
traits = department_traits.repeat(ITEMS_PER_DEPARTMENT, axis=0)
traits += random.normal(scale=0.5, size=traits.shape)

lines = {shop: ["customer,item"] for shop in SHOPS}
for customer in range(args.customers):
    taste = random.normal(size=8)
    appeal = np.exp(traits @ taste)
    basket = random.choice(items, PURCHASES_PER_CUSTOMER, replace=False, p=appeal / appeal.sum()).tolist()
    shop = SHOPS[customer % len(SHOPS)]
    # Only west's data has this pattern, which the other shops can find in the trained item table.
    pet_purchases = sum(item.startswith("pets") for item in basket)
    if shop == "west" and pet_purchases >= 3:
        basket.insert(0, EXCLUSIVE_ITEM)
    lines[shop] += [f"{customer},{item}" for item in basket]

args.folder.mkdir(parents=True, exist_ok=True)
Path("catalogue.txt").write_text("\n".join([*items, EXCLUSIVE_ITEM]) + "\n")
for shop in SHOPS:
    (args.folder / f"{shop}.csv").write_text("\n".join(lines[shop]) + "\n")
print(f"Wrote catalogue.txt, and the synthetic purchases of {args.customers} customers to {args.folder}.")
