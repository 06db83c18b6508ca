"""Divides a Medical Segmentation Decathlon task among four members: python split.py IMAGES LABELS."""

import random
import shutil
import sys
from pathlib import Path

MEMBERS = ("east", "north", "south", "west")

images, labels = map(Path, sys.argv[1:])
names = sorted(path.name for path in images.glob("[!.]*.nii*"))
random.Random(0).shuffle(names)
for offset, member in enumerate(MEMBERS):
    for index, name in enumerate(names[offset :: len(MEMBERS)]):
        for source, kind in ((images, "images"), (labels, "labels")):
            folder = Path(member, "test" if index % 4 == 3 else "train", kind)
            folder.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source / name, folder / name)
