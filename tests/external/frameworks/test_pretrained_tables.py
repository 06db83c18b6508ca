"""A pretrained model's tables of words and positions need no declaration, but any other table does."""

import peft
import pytest
import transformers
from torch import nn

from node.learning.program.embedding_tables import embedding_tables, trainable_parameters
from node.learning.script.carried_classes import carried_classes

pytestmark = pytest.mark.tier("release")

SIZES = {"vocab_size": 20, "hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1}
CONFIGS = {
    "bert": transformers.BertConfig(**SIZES, intermediate_size=8, type_vocab_size=16),
    "gpt2": transformers.GPT2Config(**SIZES),
    "llama": transformers.LlamaConfig(**SIZES, intermediate_size=8),
    "t5": transformers.T5Config(**SIZES, d_ff=8, d_kv=8),
}


def tables(model):
    return embedding_tables(model, trainable_parameters(model))


def pretrained(name, folder, **options):
    transformers.AutoModel.from_config(CONFIGS[name]).save_pretrained(folder)
    return transformers.AutoModel.from_pretrained(folder, **options)


@pytest.mark.parametrize("name", CONFIGS)
def test_only_a_table_that_the_script_adds_counts(name, tmp_path):
    model = pretrained(name, tmp_path)
    model.customers = nn.Embedding(50, 8)

    assert tables(nn.ModuleDict({"text": model})) == ["text.customers.weight"]


def test_a_new_model_may_have_any_vocabulary():
    assert "embeddings.word_embeddings.weight" in tables(transformers.BertModel(CONFIGS["bert"]))


@pytest.mark.parametrize(
    "config",
    [
        peft.LoraConfig(r=2, modules_to_save=["embed_tokens"]),
        peft.PromptTuningConfig(task_type="FEATURE_EXTRACTION", num_virtual_tokens=20),
    ],
    ids=["words", "prompt"],
)
def test_the_tables_that_peft_trains_do_not_count(config, tmp_path):
    model = peft.get_peft_model(pretrained("llama", tmp_path), config)

    assert [list(value.shape) for value in trainable_parameters(model).values()].count([20, 8]) == 1
    assert tables(model) == []


def test_only_labels_that_the_script_names_are_classes(tmp_path):
    named = pretrained("bert", tmp_path, id2label={0: "benign", 1: "malignant"})

    assert ["benign", "malignant"] in carried_classes(named)
    assert ["LABEL_0", "LABEL_1"] not in carried_classes(pretrained("bert", tmp_path))
