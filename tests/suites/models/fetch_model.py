"""Downloads SmolLM2 and converts it for llama.cpp, without PyTorch: fetch_model.py FILE.gguf"""

import json
import struct
import sys
import tempfile
from pathlib import Path

import gguf
import numpy
from huggingface_hub import hf_hub_download

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"


def main(output):
    with tempfile.TemporaryDirectory() as directory:

        def download(name):
            return Path(hf_hub_download(MODEL, name, cache_dir=directory))

        config = json.loads(download("config.json").read_bytes())
        writer = gguf.GGUFWriter(output, "llama")
        add_architecture(writer, config)
        add_tokenizer(writer, config, json.loads(download("tokenizer.json").read_bytes()))
        add_tensors(writer, config, numpy.memmap(download("model.safetensors"), numpy.uint8, "r"))
        writer.write_header_to_file()
        writer.write_kv_data_to_file()
        writer.write_tensors_to_file()
        writer.close()


def add_architecture(writer, config):
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])


def add_tokenizer(writer, config, tokenizer):
    ids = tokenizer["model"]["vocab"]
    special = {token["id"] for token in tokenizer["added_tokens"]}
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(sorted(ids, key=ids.get))
    writer.add_token_types([gguf.TokenType.CONTROL if index in special else gguf.TokenType.NORMAL for index in range(len(ids))])
    writer.add_token_merges([merge if isinstance(merge, str) else " ".join(merge) for merge in tokenizer["model"]["merges"]])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    writer.add_add_bos_token(False)


def add_tensors(writer, config, safetensors):
    [header_bytes] = struct.unpack("<Q", safetensors[:8])
    tensors = json.loads(bytes(safetensors[8 : 8 + header_bytes]))
    tensors.pop("__metadata__", None)
    data = safetensors[8 + header_bytes :]
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    rotated = {"q_proj": config["num_attention_heads"], "k_proj": config["num_key_value_heads"]}
    for name, tensor in tensors.items():
        # BF16 is the upper half of F32.
        halves = data[slice(*tensor["data_offsets"])].view(numpy.uint16)
        weights = numpy.asarray(halves.astype(numpy.uint32) << 16).view(numpy.float32).reshape(tensor["shape"])
        # For rotary embeddings, llama.cpp expects the two halves of each head interleaved.
        if heads := rotated.get(name.split(".")[-2]):
            weights = weights.reshape(heads, 2, -1, weights.shape[1]).swapaxes(1, 2).reshape(weights.shape)
        # Eight bits for each weight make the file smaller and the tests faster.
        kind = gguf.GGMLQuantizationType.F32 if weights.ndim == 1 else gguf.GGMLQuantizationType.Q8_0
        writer.add_tensor(names.get_name(name, try_suffixes=(".weight",)), gguf.quantize(weights, kind), raw_dtype=kind)


if __name__ == "__main__":
    main(sys.argv[1])
