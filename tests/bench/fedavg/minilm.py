"""Fine-tunes all weights of a pretrained MiniLM to classify short texts."""

import torch
from transformers import BertForSequenceClassification, BertTokenizer

BATCH_ROWS = 16
TOKENS_MAX = 16

tokenizer = BertTokenizer.from_pretrained("base")


def build(epochs):
    # A job seeds dropout secretly, so the plain loop could not draw the same masks.
    no_dropout = {"hidden_dropout_prob": 0.0, "attention_probs_dropout_prob": 0.0}
    model = BertForSequenceClassification.from_pretrained("base", num_labels=4, **no_dropout)
    return model, torch.optim.AdamW(model.parameters(), lr=2e-4, fused=True), None


def predict(model, texts):
    tokens = tokenizer(texts.tolist(), padding=True, truncation=True, max_length=TOKENS_MAX, return_tensors="pt")
    return model(**tokens).logits
