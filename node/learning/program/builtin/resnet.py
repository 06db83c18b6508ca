"""ResNet-50 with a new last layer, for images that lie in one folder for each class.

Needs the packages transformers and pillow, and of microsoft/resnet-50 on Hugging Face config.json and
model.safetensors, as the files that the job names resnet-50.json and resnet-50.safetensors. What the pretrained layers
know stays as it is: only the last layer is trained, and travels. With `config = { stages = 1 }` the last stage before
it is trained too.

Images of more than 8 bits are scaled without rounding, so that `white` becomes 255. It is 65535 for integers and 1 for
floating-point images; for 12-bit scans, set `config = { white = 4095 }`.
"""

import io
import zipfile
from typing import Any

import numpy as np
import torch
from PIL import Image, ImageOps
from safetensors.torch import load_file
from torch import nn
from transformers import ResNetConfig, ResNetForImageClassification

SIDE = 224
MEAN = torch.tensor([0.485, 0.456, 0.406]).view(3, 1, 1)
SPREAD = torch.tensor([0.229, 0.224, 0.225]).view(3, 1, 1)


class Classifier(nn.Module):
    """Takes images as they are, (rows, 3, 224, 224) from 0 to 255."""

    def __init__(self, pretrained: ResNetForImageClassification, outputs: int, stages: int) -> None:
        super().__init__()
        self.body = pretrained.resnet.requires_grad_(False)
        for stage in self.body.encoder.stages[len(self.body.encoder.stages) - stages :]:
            stage.requires_grad_(True)
        self.last = nn.Linear(2048, outputs)

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        """One logit for each class."""
        logits: torch.Tensor = self.last(self.body((images / 255 - MEAN) / SPREAD).pooler_output.flatten(1))
        return logits


def build_model(config: dict[str, Any]) -> nn.Module:
    """The pretrained layers from the job's files, and a last one with random weights."""
    pretrained = ResNetForImageClassification(ResNetConfig.from_json_file(config["files"]["resnet-50.json"]))
    pretrained.load_state_dict(load_file(config["files"]["resnet-50.safetensors"]))
    return Classifier(pretrained, config["outputs"], config.get("stages", 0))


def load_data(path: str, config: dict[str, Any]) -> tuple[Any, Any]:
    """The images, cut to squares, and the place of each one's class. A folder is approved as one .zip file."""
    images, labels = [], []
    with zipfile.ZipFile(path) as archive:
        for name in sorted(archive.namelist()):
            folder, _, file = name.partition("/")
            if not file:
                continue
            if folder not in config["classes"]:
                raise ValueError(f"the folder {folder} is named as no class of the job")
            images.append(read_image(name, archive.read(name), config.get("white")))
            labels.append(config["classes"].index(folder))
    return np.stack(images), labels


def read_image(name: str, content: bytes, white: float | None) -> Any:
    """The upright image's central square, as (3, 224, 224) from 0 to 255."""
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
    """Cropped and resized to 224 by 224 pixels."""
    side = min(image.size)
    left, top = (image.width - side) // 2, (image.height - side) // 2
    return image.crop((left, top, left + side, top + side)).resize((SIDE, SIDE))
