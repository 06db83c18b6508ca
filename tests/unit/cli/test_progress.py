"""The bar of long work."""

from node.cli.basics import console
from node.cli.progress import byte_bar


def test_work_that_is_over_at_once_has_a_full_bar_and_no_speed():
    with console.capture() as printed, byte_bar("reading") as told:
        told(10, 10)

    assert "10/10 bytes" in printed.get()
    assert "?" not in printed.get()
