"""Describes a recipe's history features, for those who approve a job or use an export of its model."""

from typing import Final

from node.learning.spec.history import Rule
from node.learning.spec.recipe import Recipe

_DEFINITIONS: Final = {
    "last": "the last value of {source} that is not missing, up to {end}",
    "recent": "{source} at {end} - {0}",
    "lag": "{source} at {time} - {0}",
    "mean": "the mean of {source} over ({end} - {0}, {end}]",
    "std": "the sample standard deviation of {source} over ({end} - {0}, {end}]",
    "min": "the minimum of {source} over ({end} - {0}, {end}]",
    "max": "the maximum of {source} over ({end} - {0}, {end}]",
    "drift": "the mean of {source} over ({end} - {0}, {end}] minus that over ({end} - {1}, {end}]",
    "step": "the number of steps of {step} from the forecast to {time}",
    "start": "the naive forecast of {source} ({rule}), made at {end}",
    "scale": "the mean absolute error of the naive forecasts of {source} up to {end}, plus {unit}",
    "error": "the latest error of a naive forecast of {source} up to {end}",
}
_RULES: Final = {"last": "last known value", "seasonal": "seasonal value", "mean": "rolling mean"}


def describe_rule(rule: Rule) -> str:
    """Such as `rolling mean, 28d`."""
    return _RULES[rule.rule] if rule.span is None else f"{_RULES[rule.rule]}, {rule.span}"


def describe_bounds(recipe: Recipe) -> str:
    """Such as `0 <= count`. Empty if the forecasts are not clipped."""
    history = recipe.history
    if history is None or history.bounds is None:
        return ""
    low = "" if history.minimum is None else f"{history.minimum:.15g} <= "
    high = "" if history.maximum is None else f" <= {history.maximum:.15g}"
    return f"{low}{recipe.label_name}{high}"


def history_definitions(recipe: Recipe) -> dict[str, str]:
    """Define each input of the model that is not simply a cell of the predicted row."""
    if recipe.history is None:
        return {}
    step, naive, anchor = recipe.history.step, recipe.naive, recipe.anchor
    lead = recipe.horizon if recipe.last_step is None else f"{recipe.label_name}_step * {step}"
    origin = recipe.time if lead is None else f"{recipe.time} - {lead}"
    fields = {"time": recipe.time, "step": step}
    if naive is not None:
        fields |= {"rule": describe_rule(naive), "unit": f"{naive.smallest_unit:g}"}
    texts = {column.name: f"{column.name} in the latest row up to {origin}" for column in recipe.measured}
    for feature in recipe.derived:
        end = recipe.time if feature.source in recipe.known else origin
        text = _DEFINITIONS[feature.summary].format(*feature.spans, source=feature.source, end=end, **fields)
        if feature.summary == "lag" and recipe.last_step is not None and feature.source not in recipe.known:
            text += f", or at the least multiple of that lag that reaches {end}"
        if anchor is not None and feature.is_relative_to(anchor):
            text += f", minus {anchor.name}"
        if feature.is_scaled_with(anchor):
            text += f", divided by {feature.source}_scale"
        if feature.summary == "scale" and recipe.history.fallback:
            text += " (or 0, to get the naive forecast)"
        texts[feature.name] = text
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
    if recipe.last_step is not None:
        settings["forecast steps"] = recipe.last_step
        settings["latest known values of"] = settings.pop("lagged by the horizon")
    if recipe.naive is not None:
        settings["corrects the naive rule"] = " ".join(map(str, filter(None, (recipe.naive.rule, recipe.naive.span))))
        if recipe.privacy is None:
            settings["weights rows by that rule's past error"] = f"{recipe.label_name}_scale"
    elif recipe.anchor is not None:
        settings["forecasts the change from"] = recipe.anchor.name
    settings["forecast bounds"] = describe_bounds(recipe)
    return {topic: str(value) for topic, value in settings.items() if value}
