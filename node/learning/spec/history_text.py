"""Describes a recipe's history features, for those who approve a job or use an export of its model."""

from typing import Final

from node.learning.spec.recipe import Recipe

_DEFINITIONS: Final = {
    "last": "the last value of {source} that is not missing, up to {end}",
    "lag": "{source} at {time} - {0}",
    "mean": "the mean of {source} over ({end} - {0}, {end}]",
    "std": "the sample standard deviation of {source} over ({end} - {0}, {end}]",
    "min": "the minimum of {source} over ({end} - {0}, {end}]",
    "max": "the maximum of {source} over ({end} - {0}, {end}]",
    "drift": "the mean of {source} over ({end} - {0}, {end}] minus that over ({end} - {1}, {end}]",
}


def history_definitions(recipe: Recipe) -> dict[str, str]:
    """Define each input of the model that is not simply a cell of the predicted row."""
    origin = recipe.time if recipe.horizon is None else f"{recipe.time} - {recipe.horizon}"
    texts = {column.name: f"{column.name} in the latest row up to {origin}" for column in recipe.measured}
    for feature in recipe.derived:
        end = recipe.time if feature.source in recipe.known else origin
        template = _DEFINITIONS[feature.summary]
        texts[feature.name] = template.format(*feature.spans, source=feature.source, time=recipe.time, end=end)
        if recipe.anchor is not None and feature.is_relative_to(recipe.anchor):
            texts[feature.name] += f", minus {recipe.anchor.name}"
    scope = "" if recipe.group is None else f", for the same {recipe.group}"
    return {name: text + scope for name, text in texts.items()}


def series_settings(recipe: Recipe) -> dict[str, str]:
    """The recipe's settings for groups and time, by topic. The values need no translation."""
    settings = {"group column": recipe.group, "time column": recipe.time, "forecast horizon": recipe.horizon}
    if recipe.history is not None:
        settings["time step"] = recipe.history.step
        settings["known in advance"] = ", ".join(recipe.history.known)
        settings["lagged by the horizon"] = ", ".join(column.name for column in recipe.measured)
        settings["history features"] = ", ".join(feature.name for feature in recipe.derived)
    if recipe.anchor is not None:
        settings["forecasts the change from"] = recipe.anchor.name
    return {topic: str(value) for topic, value in settings.items() if value}
