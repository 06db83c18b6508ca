"""A program's output is escaped, and bounded on disk."""

import re

import pytest

from node.base.sandbox.output import LINE_CHARACTERS_MAX, LOG_BYTES_MAX, LOGS_MAX, LineDecoder, Logs


def test_output_becomes_printable_lines_however_it_is_chunked():
    lines = []
    decoder = LineDecoder(lines.extend)

    for byte in "größe\r\n\x1b[2J\x1bc\u202e\n".encode() + b"\xffend":
        decoder.feed(bytes([byte]))
    decoder.feed(b"")

    assert lines == ["größe", r"\x1bc\u202e", r"\xffend"]


def test_an_endless_line_is_not_held_in_memory():
    lines = []

    LineDecoder(lines.extend).feed(b"x" * 3 * LINE_CHARACTERS_MAX)

    assert [len(line) for line in lines] == [LINE_CHARACTERS_MAX] * 3


def test_logs_are_private_and_limited_in_size_and_number(tmp_path):
    logs = Logs(tmp_path / "logs")

    for number in range(LOGS_MAX + 5):
        logs.append(f"old{number}", ["x"])
    for number in range(50):
        logs.append("job", ["x" * 100_000, str(number)])

    files = list((tmp_path / "logs").iterdir())
    assert len(files) <= LOGS_MAX
    assert all(file.stat().st_size <= LOG_BYTES_MAX and file.stat().st_mode & 0o077 == 0 for file in files)
    assert logs.read("job")[-1].endswith("] 49")


def test_log_lines_have_the_time_and_the_stage(tmp_path):
    Logs(tmp_path).append("job", ["loss 0.5"], "round 3")

    (line,) = Logs(tmp_path).read("job")

    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ \[round 3\] loss 0\.5", line)


@pytest.mark.parametrize("chunk_bytes", [1, 7, 1000])
@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        ("\r 0%\r50%  \r100%\nend\n", ["100%", "end"]),
        ("0%\r50%\r100%\r\n", ["100%"]),
        ("\rEpoch 0\n\rValid 1/2\x1b[A\n\rValid 2/2\x1b[A\rEpoch 1\n\n", ["Epoch 1", "Valid 2/2"]),
        ("\rEpoch 0\n\rValid 1/2\x1b[A\n\r         \x1b[A\rEpoch 1\n", ["Epoch 1"]),
        ("\r10%\r   \r{'loss': 1}\n\r10%\r100%\n", ["{'loss': 1}", "100%"]),
        ("1/2\b\b\b2/2\n", ["2/2"]),
        ("\x1b[?25l\x1b[32m10%\x1b[0m\r\x1b[2K\x1b[32m100%\x1b[0m\n\x1b[?25h", ["100%"]),
        ("\x1b]8;;https://example.org\x1b\\link\x1b]8;;\x1b\\\n", ["link"]),
        ("a\n\n  b \n", ["a", "", "  b "]),
    ],
    ids=["tqdm", "trailing", "nested", "cleared", "tqdm.write", "keras", "rich", "hyperlink", "plain"],
)
def test_progress_bars_collapse_to_their_last_state(printed, expected, chunk_bytes):
    lines = []
    decoder = LineDecoder(lines.extend)

    for start in range(0, len(printed), chunk_bytes):
        decoder.feed(printed[start : start + chunk_bytes].encode())
    decoder.feed(b"")

    assert lines == expected


def test_a_bar_that_spans_rounds_is_logged_once_for_each_state_that_ends_one():
    lines = []
    decoder = LineDecoder(lines.extend)

    for printed in (b"\r1/4\r2/4", b"", b"\r3/4\r4/4", b"\r4/4\n"):
        if printed:
            decoder.feed(printed)
        decoder.flush()

    assert lines == ["2/4", "4/4"]
