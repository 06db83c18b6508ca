"""How the `resnet` example decodes images."""

import io
import sys
import zipfile
from types import SimpleNamespace

import numpy as np
import pytest
from PIL import ExifTags, Image

from node.base.sandbox.source import run_source
from node.learning.program.catalog import builtin_programs

RAMP = np.tile(np.linspace(0, 1, 224), (224, 1))


@pytest.fixture
def load(monkeypatch, tmp_path):
    """Gives an image, saved with these options, to the example's `load_data`."""
    # Only build_model needs transformers, which Lepton does not install.
    names = SimpleNamespace(ResNetConfig=None, ResNetForImageClassification=None)
    monkeypatch.setitem(sys.modules, "transformers", names)
    load_data = run_source(builtin_programs()["resnet"]).load_data

    def load(pixels, kind="PNG", config=(), **options):
        content = io.BytesIO()
        Image.fromarray(pixels).save(content, kind, **options)
        with zipfile.ZipFile(tmp_path / "images.zip", "w") as archive:
            archive.writestr("scan/one", content.getvalue())
        return load_data(str(tmp_path / "images.zip"), {"classes": ["scan"], **dict(config)})[0][0]

    return load


@pytest.mark.parametrize(
    ("dtype", "white", "kind", "config"),
    [
        ("u1", 255, "PNG", {}),
        ("<u2", 65535, "PNG", {}),
        (">u2", 65535, "TIFF", {}),
        ("i4", 65535, "TIFF", {}),
        ("f4", 1, "TIFF", {}),
        ("<u2", 4095, "PNG", {"white": 4095}),
    ],
)
def test_every_bit_depth_gives_the_same_picture(load, dtype, white, kind, config):
    image = load((RAMP * white).astype(dtype), kind, config)

    np.testing.assert_allclose(image, [RAMP * 255] * 3, atol=1)


def test_a_12_bit_scan_keeps_its_gray_levels_without_a_setting(load):
    assert len(np.unique(load((RAMP * 4095).astype("u2")))) == 224


@pytest.mark.parametrize("pixels", [(RAMP * 300).astype("f4"), (RAMP * -300).astype("i4")])
def test_an_image_that_would_be_clipped_is_rejected_by_name(load, pixels):
    with pytest.raises(ValueError, match="scan/one has values outside"):
        load(pixels, "TIFF")


@pytest.mark.parametrize(("dtype", "white"), [("u1", 255), ("u2", 65535)])
def test_exif_orientation_is_applied(load, dtype, white):
    upright = (RAMP * white).astype(dtype)
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = 6

    np.testing.assert_array_equal(load(np.rot90(upright), exif=exif), load(upright))


def test_a_folder_is_read_without_packing_it(load, tmp_path):
    expected = load((RAMP * 255).astype("u1"))
    with zipfile.ZipFile(tmp_path / "images.zip") as archive:
        archive.extractall(tmp_path / "images")
    (tmp_path / "images/scan/.DS_Store").write_text("not an image")

    images = run_source(builtin_programs()["resnet"]).load_data(str(tmp_path / "images"), {"classes": ["x", "scan"]})

    assert (len(images), images[0][1]) == (1, 1)
    np.testing.assert_array_equal(images[0][0], expected)
