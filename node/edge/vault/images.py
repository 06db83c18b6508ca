"""Finds the images in a folder, and rejects damaged ones before the data set is published."""

import os
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path

from node.base.output_links import require_no_output_link
from node.edge.vault.errors import SourceRefused

IMAGE_SUFFIXES = frozenset({".jpg", ".jpeg", ".png", ".gif", ".bmp", ".tif", ".tiff", ".webp", ".dcm"})
FILES_MAX = 1_000_000
SHOWN_MAX = 5
"""How many damaged images an error names."""
_PIXELS_MAX = 64 << 20
"""Larger images, such as microscope slides, could exhaust memory, so only their header is checked."""
_DICOM = 128, b"DICM"
"""Offset and value of the DICOM magic bytes."""


def find_images(folder: Path) -> list[tuple[str, int]]:
    """All images as (path relative to the folder, size), sorted. Raises `SourceRefused`, `OSError`."""
    images = []
    for path in _files(folder):
        require_no_output_link(path)
        if path.suffix.lower() not in IMAGE_SUFFIXES:
            raise SourceRefused(f"{path} is not an image: a folder can only be added if it contains nothing but images")
        images.append((path.relative_to(folder).as_posix(), path.stat().st_size))
        if len(images) > FILES_MAX:
            raise SourceRefused(f"{folder} holds more than {FILES_MAX} images: pack them into NPZ or Parquet files")
    if not images:
        raise SourceRefused(f"{folder} contains no images")
    return sorted(images)


def require_readable_images(folder: Path, names: Sequence[str]) -> None:
    """Raise `SourceRefused` if images are damaged. Raises `OSError`."""
    damaged = [f"{name} ({fault})" for name in names if (fault := _image_error(folder / name))]
    if damaged:
        shown = ", ".join(damaged[:SHOWN_MAX])
        more = f" and {len(damaged) - SHOWN_MAX} more" if len(damaged) > SHOWN_MAX else ""
        raise SourceRefused(
            f"{len(damaged)} of {len(names)} images in {folder} cannot be read: {shown}{more}. Replace or delete them"
        )


def _files(folder: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(folder, onerror=_raise_walk_error):
        folders.sort()
        if linked := [name for name in folders if (Path(parent) / name).is_symlink()]:
            raise SourceRefused(f"{Path(parent) / linked[0]} is a symlink to a folder: replace it with a copy")
        yield from (Path(parent) / name for name in sorted(names))


def _raise_walk_error(error: OSError) -> None:
    """Raise errors for folders that cannot be read. By default `os.walk` skips them silently."""
    raise error


def _image_error(path: Path) -> str | None:
    """What is wrong with an image file; None if nothing is."""
    # Imported here, because the daemon does not need this library.
    from PIL import Image, UnidentifiedImageError

    if not path.stat().st_size:
        return "empty"
    if path.suffix.lower() == ".dcm":
        with path.open("rb") as file:
            file.seek(_DICOM[0])
            return None if file.read(len(_DICOM[1])) == _DICOM[1] else "not a DICOM image"
    try:
        with warnings.catch_warnings(action="ignore"), Image.open(path) as image:
            if image.width * image.height <= _PIXELS_MAX:
                # For a JPEG, decode a small version, which is faster and still reads the whole file.
                image.draft(None, (1, 1))
                image.load()
    except UnidentifiedImageError:
        return "not an image"
    except Image.DecompressionBombError:
        return None
    except (OSError, SyntaxError, ValueError, EOFError) as error:
        return f"damaged: {error}"
    return None
