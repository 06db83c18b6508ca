"""Fine-tunes a pretrained ResNet-18 on digits. As in timm's `train.py`, the rate warms up for five epochs from 1e-5."""

import timm
import torch
from timm.scheduler import create_scheduler_v2
from torchvision.transforms.functional import normalize

BATCH_ROWS = 24


def build(epochs):
    weights = {"file": "base/model.safetensors"}
    model = timm.create_model("resnet18.a1_in1k", pretrained=True, pretrained_cfg_overlay=weights, num_classes=10)
    optimizer = torch.optim.AdamW(model.parameters(), lr=8e-3, fused=True)
    scheduler, _ = create_scheduler_v2(optimizer, "cosine", epochs, warmup_epochs=5, warmup_lr=1e-5, warmup_prefix=True)
    return model, optimizer, scheduler


def predict(model, images):
    colored = torch.tensor(images).expand(-1, 3, -1, -1) / 255
    return model(normalize(colored, timm.data.IMAGENET_DEFAULT_MEAN, timm.data.IMAGENET_DEFAULT_STD))
