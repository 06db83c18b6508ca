"""How the client shows the sites' output."""

from node.api.simulation.console import Display


def shown(*pieces: bytes, quiet: bool = False) -> tuple[str, Display]:
    written: list[str] = []
    display = Display(written.append, lambda _line: None, quiet=quiet)
    for piece in pieces:
        display.feed(piece)
    return "".join(written), display


def test_an_unfinished_line_appears_at_once_and_ends_when_another_site_prints():
    assert shown(b"\0\x1ea\0one\ntw")[0] == "[a] one\n[a] tw"
    assert shown(b"\0\x1ea\0tw", b"\0\x1ea\0o\0\x1eb\0x\n\0\x1e\0round\n")[0] == "[a] two\n[b] x\nround\n"


def test_a_progress_bar_keeps_its_sites_name():
    assert shown(b"\0\x1ea\0\r10%", b"\r20%\n")[0] == "\r[a] 10%\r[a] 20%\n"


def test_a_character_may_arrive_in_parts():
    assert shown(b"\0\x1ea\0\xc3", b"\xa9\xff\n")[0] == "[a] é\N{REPLACEMENT CHARACTER}\n"


def test_a_quiet_display_keeps_the_last_sites_output_for_an_error():
    text, display = shown(b"\0\x1ea\0fine\n\0\x1eb\0Traceback\n", quiet=True)

    assert (text, display.hidden) == ("", "[b] Traceback\n")
