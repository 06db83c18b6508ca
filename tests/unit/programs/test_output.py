"""A program's output is escaped, and bounded on disk."""

from node.programs.output import LINE_CHARACTERS_MAX, LOG_BYTES_MAX, LOGS_MAX, LineDecoder, Logs


def test_output_becomes_printable_lines_however_it_is_chunked():
    lines = []
    decoder = LineDecoder(lines.extend)

    for byte in "größe\r\n\x1b[2J\u202e\n".encode() + b"\xffend":
        decoder.feed(bytes([byte]))
    decoder.feed(b"")

    assert lines == ["größe", r"\x1b[2J\u202e", r"\xffend"]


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
    assert logs.read("job")[-1] == "49"
