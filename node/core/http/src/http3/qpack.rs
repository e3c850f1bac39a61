//! Compresses and decompresses headers with QPACK (RFC 9204), without a dynamic table.

mod decoder;
mod encoder;
mod huffman;
mod instructions;
mod integer;
mod static_table;

pub(super) use decoder::decode;
pub(super) use encoder::{SECTION_PREFIX, write_line, write_status};
pub(super) use instructions::{DecoderStream, read_encoder_stream};
