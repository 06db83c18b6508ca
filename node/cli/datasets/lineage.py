"""Draws a data set's sources, descendants and uses in the terminal."""

from rich.text import Text
from rich.tree import Tree

from node.api.data_results import LineageNode, LineageUse, permit_state, retired_text
from node.cli.basics import console, print_text, sanitize, suggest


def print_lineage(node: LineageNode) -> None:
    """Print nothing if the data set has none of them."""
    if node["sources"]:
        print_text("sources")
        console.print(_tree({**node, "descendants": [], "uses": [], "retired": []}))
    if node["descendants"] or node["uses"] or node["retired"]:
        print_text("descendants and uses")
        console.print(_tree({**node, "sources": []}))
    if _needs_rebuild(node):
        print_text(f"To update what is out of date, run: {suggest('data rebuild')}")
        print_text("To also repeat linkages and fetches, add --relink.")


def _needs_rebuild(node: LineageNode) -> bool:
    is_latest = node["version"] == node["latest_version"]
    return (node["is_outdated"] and is_latest) or any(map(_needs_rebuild, node["descendants"]))


def _tree(node: LineageNode) -> Tree:
    tree = Tree(_line(_data_text(node)))
    for retired in node["retired"]:
        tree.add(_line(retired_text(retired)))
    for use in node["uses"]:
        tree.add(_line(_use_text(use)))
    tree.children += map(_tree, (*node["sources"], *node["descendants"]))
    return tree


def _data_text(node: LineageNode) -> str:
    parts = [node["data"]]
    if node["version"] is not None:
        parts.append(f"version {node['version']}")
    if node["purpose"]:
        parts.append(f"for {node['purpose']}")
    remarks = {
        str(node["step"]): node["step"] is not None,
        "fetched": node["is_fetched"],
        "removed": not node["is_stored"],
        "retired": node["is_retired"],
        f"its rows are now those of version {node['replaced_by']}": node["replaced_by"] is not None,
        "out of date": node["is_outdated"],
        f"the latest is {node['latest_version']}": node["latest_version"] not in (None, node["version"]),
        f"schema {node['schema']}": node["schema"] is not None,
    }
    shown = ", ".join(remark for remark, applies in remarks.items() if applies)
    return ", ".join(parts) + (f" ({shown})" if shown else "")


def _use_text(use: LineageUse) -> str:
    recipients = [f"{org} (blocked)" if org in use["blocked"] else org for org in use["recipients"]]
    text = f"{use['kind']} {use['id'][:8]} ({permit_state(use)}): {use['title']}"
    return f"{text}; recipients: {', '.join(recipients)}" if recipients else text


def _line(text: str) -> Text:
    """Other members choose titles and purposes."""
    return Text(sanitize(text, keep_newlines=False))
