"""Image classification by fine-tuning a pretrained ResNet-50.

By default the backbone is frozen, and only the classification head is trained and exchanged.

Requires the packages transformers and pillow. Download these files from microsoft/resnet-50 on Hugging Face, rename
them, and list them under `files` in the job:

    config.json        -> resnet-50.json
    model.safetensors  -> resnet-50.safetensors

Data: a folder of images with one subfolder per class.

Config: `stages` is the number of final backbone stages to train as well (default 0). `white` is the pixel value that
maps to 255, without rounding, in images of more than 8 bits. It defaults to 65535 for integer images and 1 for
floating-point images. For 12-bit scans, set `config = { white = 4095 }`.
"""

import io
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image, ImageOps
from safetensors.torch import load_file
from torch import nn
from torch.utils.data import Dataset
from transformers import ResNetConfig, ResNetForImageClassification

IMAGE_SIZE = 224
MEAN = torch.tensor([0.485, 0.456, 0.406]).view(3, 1, 1)
STD = torch.tensor([0.229, 0.224, 0.225]).view(3, 1, 1)


class Classifier(nn.Module):
    """A ResNet backbone with a linear head."""

    def __init__(self, pretrained: ResNetForImageClassification, outputs: int, stages: int) -> None:
        super().__init__()
        self.body = pretrained.resnet.requires_grad_(False)
        for stage in self.body.encoder.stages[len(self.body.encoder.stages) - stages :]:
            stage.requires_grad_(True)
        self.last = nn.Linear(2048, outputs)

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        """Map images of shape (batch, 3, 224, 224), with values from 0 to 255, to logits."""
        normalized = (images / 255 - MEAN.to(images.device)) / STD.to(images.device)
        logits: torch.Tensor = self.last(self.body(normalized).pooler_output.flatten(1))
        return logits


def build_model(config: dict[str, Any]) -> nn.Module:
    """Load the pretrained backbone and add a randomly initialized head."""
    pretrained = ResNetForImageClassification(ResNetConfig.from_json_file(config["files"]["resnet-50.json"]))
    pretrained.load_state_dict(load_file(config["files"]["resnet-50.safetensors"]))
    return Classifier(pretrained, config["outputs"], config.get("stages", 0))


class Images(Dataset[tuple[Any, int]]):
    """Cropped images and their class indices, from a folder or a ZIP file with one subfolder per class."""

    def __init__(self, path: Path, classes: list[str], white: float | None) -> None:
        self.path, self.classes, self.white = path, classes, white
        self.archive = None if path.is_dir() else zipfile.ZipFile(path)
        if self.archive is None:
            files = (file for file in path.rglob("*") if file.is_file() and not file.name.startswith("."))
            names = [file.relative_to(path).as_posix() for file in files]
        else:
            names = self.archive.namelist()
        self.names = sorted(name for name in names if "/" in name and not name.endswith("/"))
        if unknown := sorted({name.partition("/")[0] for name in self.names} - set(classes)):
            raise ValueError(f"the folder {unknown[0]} does not match any of the job's classes")

    def __len__(self) -> int:
        return len(self.names)

    def __getitem__(self, index: int) -> tuple[Any, int]:
        name = self.names[index]
        content = (self.path / name).read_bytes() if self.archive is None else self.archive.read(name)
        return read_image(name, content, self.white), self.classes.index(name.partition("/")[0])


def load_data(path: str, config: dict[str, Any]) -> Images:
    """Return a data set that decodes each image when it is needed."""
    return Images(Path(path), config["classes"], config.get("white"))


def group_ids(images: Images, config: dict[str, Any]) -> list[str]:
    """Split by file name, so that adding images does not move others into or out of the validation set."""
    return images.names


def read_image(name: str, content: bytes, white: float | None) -> Any:
    """Decode an image, apply its EXIF rotation and crop it. Returns shape (3, 224, 224) with values from 0 to 255."""
    image = ImageOps.exif_transpose(Image.open(io.BytesIO(content)))
    if not image.mode.startswith(("I", "F")):
        return np.asarray(central_square(image.convert("RGB"))).transpose(2, 0, 1)
    # convert("RGB") would clip these modes at 255.
    white = white or (1 if image.mode == "F" else 65535)
    values = np.asarray(image).astype(np.float32)
    if not 0 <= values.min() <= values.max() <= white:
        raise ValueError(f"{name} has values outside 0 to {white}: rescale it, or set `white` in the job's config")
    gray = np.asarray(central_square(Image.fromarray(values * 255 / white))).clip(0, 255)
    return np.stack([gray] * 3)


def central_square(image: Image.Image) -> Image.Image:
    """Crop to the central square and resize to 224x224."""
    side = min(image.size)
    left, top = (image.width - side) // 2, (image.height - side) // 2
    return image.crop((left, top, left + side, top + side)).resize((IMAGE_SIZE, IMAGE_SIZE))
