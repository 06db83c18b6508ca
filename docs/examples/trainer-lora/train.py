"""Fine-tunes a text classifier with LoRA and the Hugging Face Trainer, on a CSV file with `text` and a 0/1 `label`."""

import argparse
import csv

import peft
import transformers

import lepton

parser = argparse.ArgumentParser()
parser.add_argument("--model", default="base", help="a folder with a pretrained model and its tokenizer")
parser.add_argument("--epochs", type=int, default=10)
args = parser.parse_args()
transformers.set_seed(0)

tokenizer = transformers.AutoTokenizer.from_pretrained(args.model)
with open(lepton.data_path(default="texts.csv"), encoding="utf-8-sig", newline="") as file:
    rows = [{**tokenizer(row["text"], truncation=True), "label": int(row["label"])} for row in csv.DictReader(file)]
model = peft.get_peft_model(
    transformers.AutoModelForSequenceClassification.from_pretrained(args.model, num_labels=2),
    peft.LoraConfig(task_type="SEQ_CLS", r=8, lora_dropout=0.1),
)
trainer = transformers.Trainer(
    model,
    transformers.TrainingArguments(
        "checkpoints", num_train_epochs=args.epochs, learning_rate=2e-3, per_device_train_batch_size=16, warmup_steps=4
    ),
    train_dataset=[row for number, row in enumerate(rows) if number % 5],
    eval_dataset=rows[::5],
    processing_class=tokenizer,
    compute_metrics=lambda result: {"accuracy": (result.predictions.argmax(1) == result.label_ids).mean()},
)
# With "best", a job's training ends with its result instead of the last round's model, so that is what gets saved.
trainer.add_callback(lepton.TrainerCallback(trainer, end_with="best"))
trainer.train()
trainer.save_model("adapter")
