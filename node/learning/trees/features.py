"""Lists the features that a job's trees may use. The daemon imports this module, so it must not import pyarrow."""

from node.learning.spec.columns import Categorical, Date
from node.learning.spec.forest import Feature
from node.learning.spec.preprocessing import Preprocessing


def features_of(preprocessing: Preprocessing) -> tuple[Feature, ...]:
    """Return the features in recipe order. A categorical one has every declared category, then the added ones."""
    features: list[Feature] = []
    for column in preprocessing.recipe.inputs:
        if isinstance(column, Date):
            features += [Feature(column.name, part) for part in column.parts]
        elif isinstance(column, Categorical):
            categories = dict.fromkeys((*column.categories, *preprocessing.categories[column.name]))
            features.append(Feature(column.name, categories=tuple(categories)))
        else:
            features.append(Feature(column.name))
    return tuple(features)
