"""What can be checked of Windows and macOS from another system."""

import pytest

SIZE_BYTES_MAX = 100e6


@pytest.mark.parametrize("python", ["3.11", "3.14"])
@pytest.mark.parametrize("platform", ["x86_64-pc-windows-msvc", "x86_64-apple-darwin", "aarch64-apple-darwin"])
def test_wheels_exist_and_are_small(uv, wheel, platform, python, tmp_path):
    target = ("--python-platform", platform, "--python-version", python, "--only-binary", ":all:", "--target", tmp_path)

    uv("pip", "install", *target, wheel)
    uv("pip", "install", *target, "--dry-run", f"{wheel}[tables]")

    size_bytes = sum(path.stat().st_size for path in tmp_path.rglob("*") if path.is_file())
    print(f"{platform}, Python {python}: {size_bytes / 1e6:.0f} MB")
    assert size_bytes < SIZE_BYTES_MAX
