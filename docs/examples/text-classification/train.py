"""Fine-tunes a text classifier with the Hugging Face Trainer, on a CSV file with the columns `text` and `label`."""

import argparse
import csv
import zlib

from transformers import (
    AutoModelForSequenceClassification,
    AutoTokenizer,
    EvalPrediction,
    Trainer,
    TrainingArguments,
    set_seed,
)

import lepton

LABELS = ["email", "files", "network", "numbers", "testing"]

parser = argparse.ArgumentParser()
parser.add_argument("--model_name_or_path", default="base")
parser.add_argument("--train_file", default="texts.csv")
parser.add_argument("--output_dir", default="output")
parser.add_argument("--learning_rate", type=float, default=2e-4)
parser.add_argument("--num_train_epochs", type=int, default=3)
args = parser.parse_args()
args.train_file = lepton.data_path(default=args.train_file)
set_seed(0)

tokenizer = AutoTokenizer.from_pretrained(args.model_name_or_path)
model = AutoModelForSequenceClassification.from_pretrained(
    args.model_name_or_path,
    id2label=dict(enumerate(LABELS)),
    label2id={label: index for index, label in enumerate(LABELS)},
)

train_set = []
validation_set = []
with open(args.train_file, encoding="utf-8-sig", newline="") as file:
    for row in csv.DictReader(file):
        example = {**tokenizer(row["text"], truncation=True, max_length=32), "label": LABELS.index(row["label"])}
        # Splitting by a hash keeps each text on its side when the file grows.
        if zlib.crc32(row["text"].encode()) % 4 == 0:
            validation_set.append(example)
        else:
            train_set.append(example)


def compute_metrics(result: EvalPrediction) -> dict[str, float]:
    """The metrics besides the loss."""
    return {"accuracy": (result.predictions.argmax(axis=1) == result.label_ids).mean()}


trainer = Trainer(
    model,
    TrainingArguments(args.output_dir, learning_rate=args.learning_rate, num_train_epochs=args.num_train_epochs),
    train_dataset=train_set,
    eval_dataset=validation_set,
    processing_class=tokenizer,
    compute_metrics=compute_metrics,
)
trainer.add_callback(lepton.TrainerCallback(trainer))
trainer.train()
trainer.save_model()
