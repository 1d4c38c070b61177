"""Real embeddings: all-MiniLM-L6-v2, quantized, on the beginnings of WordNet's definitions.

The texts come from Debian's package wordnet-base, and the model from Hugging Face. The vectors are cached, so a run
embeds only what earlier runs have not.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Final

import numpy as np
from tests.postgres.packages import PIP, cached, call, digest

MODEL: Final = "Xenova/all-MiniLM-L6-v2"
PACKAGES: Final = ("onnxruntime==1.32.0", "tokenizers==1.0.1", "huggingface_hub==2.9.0")
DIMENSIONS: Final = 384
TOKENS_MAX: Final = 12
BATCH_TEXTS: Final = 32
FILE_TEXTS: Final = 2000


def _fetch_wordnet(folder: Path) -> None:
    call("apt-get", "download", "wordnet-base", folder=folder.parent)
    call("dpkg", "--extract", *folder.parent.glob("*.deb"), folder)


def _definitions() -> list[str]:
    """Return the distinct definitions in WordNet's order, which goes by part of speech and then by topic."""
    files = sorted(cached("wordnet", _fetch_wordnet).rglob("data.*"))
    glosses = (line.partition(" | ")[2] for file in files for line in file.read_text().splitlines())
    return list(dict.fromkeys(gloss.partition(";")[0].strip() for gloss in glosses if gloss))


@cache
def _model() -> Callable[[Sequence[str]], np.ndarray]:
    install = partial(call, *PIP, "install", "--no-compile", *PACKAGES, "-t")
    sys.path.append(str(cached(f"embedding-{digest(PACKAGES, sys.version)}", install)))
    from huggingface_hub import hf_hub_download
    from onnxruntime import InferenceSession, SessionOptions
    from tokenizers import Tokenizer

    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.padding = None
    encode = tokenizer.compile().encode
    options = SessionOptions()
    options.intra_op_num_threads = 1
    session = InferenceSession(hf_hub_download(MODEL, "onnx/model_quantized.onnx"), options)

    def embed(texts: Sequence[str]) -> np.ndarray:
        whole = (encode(text).ids for text in texts)
        tokens = [[*ids[: TOKENS_MAX - 1], separator] for *ids, separator in whole]
        lengths = list(map(len, tokens))
        vectors = np.empty((len(texts), DIMENSIONS), np.float32)
        # Texts of one length need no padding.
        for _, group in groupby(np.argsort(lengths, kind="stable"), lengths.__getitem__):
            places = list(group)
            for batch in np.array_split(places, 1 + len(places) // BATCH_TEXTS):
                ids = np.array([tokens[place] for place in batch], np.int64)
                inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": 0 * ids}
                vectors[batch] = session.run(None, inputs)[0].mean(axis=1)
        return vectors / np.linalg.norm(vectors, axis=1, keepdims=True)

    return embed


def _save(texts: Sequence[str], folder: Path) -> None:
    np.save(folder / "vectors.npy", _model()(texts))


def embeddings(count: int) -> np.ndarray:
    """Embed a fixed random choice of the definitions. They keep WordNet's order, so later rows have new topics."""
    texts = _definitions()
    if count > len(texts):
        sys.exit(f"WordNet has only {len(texts):,} definitions: choose fewer rows")
    places = Random(1).sample(range(len(texts)), len(texts))
    parts = []
    for first in range(0, count, FILE_TEXTS):
        part = [texts[place] for place in places[first : first + FILE_TEXTS]]
        folder = cached(f"vectors-{digest(MODEL, TOKENS_MAX, part)}", partial(_save, part))
        parts.append(np.load(folder / "vectors.npy"))
    return np.concatenate(parts)[np.argsort(places[:count])]
