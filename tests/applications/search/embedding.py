"""Embeds texts on this machine, with the model all-MiniLM-L6-v2 from Hugging Face."""

import functools

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from langchain_core.embeddings import Embeddings
from tokenizers import Tokenizer

MODEL, DIMENSIONS = "Xenova/all-MiniLM-L6-v2", 384


@functools.cache
def load():
    onnxruntime.disable_telemetry_events()
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.padding = None
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    return tokenizer.compile(), onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options)


def embed(text):
    tokenizer, model = load()
    ids = np.array([tokenizer.encode(text).ids], dtype=np.int64)
    (tokens,) = model.run(None, {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)})[0]
    mean = tokens.mean(axis=0)
    return (mean / np.linalg.norm(mean)).tolist()


class LocalEmbeddings(Embeddings):
    """The same for LangChain."""

    def embed_documents(self, texts):
        return [embed(text) for text in texts]

    def embed_query(self, text):
        return embed(text)
