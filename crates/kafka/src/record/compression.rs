//! Compresses and decompresses records with Kafka's four codecs, in the formats that the Java client and
//! librdkafka use. A batch that is forwarded unchanged stays compressed and does not pass through this
//! module.

use std::io::{self, Read, Write};

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use crate::record::expansion::{Charge, STEP_BYTES};

pub const NONE: i16 = 0;
pub const GZIP: i16 = 1;
const SNAPPY: i16 = 2;
pub const LZ4: i16 = 3;
const ZSTD: i16 = 4;

/// The bits of a batch's attributes that hold the codec.
pub const CODEC_MASK: i16 = 0x07;

/// The limit for the uncompressed records of one batch. It bounds the memory that a malicious batch can use.
/// The value is twice the largest batch that can be fetched (`OVERSIZE_BYTES_MAX`), and 256 times a broker's
/// default batch size limit.
pub const UNCOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The Java client wraps snappy in the framing of the xerial library, which has a magic, two version numbers
/// and then the blocks.
const XERIAL_HEADER: [u8; 16] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1];
const XERIAL_MAGIC_BYTES: usize = 8;
/// The block size that the Java client uses.
const XERIAL_BLOCK_BYTES: usize = 32 << 10;

/// Three bytes of snappy expand to at most 64 bytes. A block that claims a higher ratio is rejected before
/// anything is allocated.
const SNAPPY_RATIO_MAX: usize = 22;

/// Decompresses `bytes`. The codec must not be [`NONE`].
///
/// # Errors
/// Returns an error if the codec is unknown, the data is invalid, or the result is larger than `bytes_max`.
pub fn decompress_up_to(
    bytes_max: usize,
    codec: i16,
    bytes: &[u8],
    charge: &mut Charge,
) -> io::Result<Vec<u8>> {
    match codec {
        GZIP => read_up_to(bytes_max, MultiGzDecoder::new(bytes), charge),
        SNAPPY => snappy(bytes_max, bytes, charge),
        LZ4 => read_up_to(bytes_max, FrameDecoder::new(bytes), charge),
        ZSTD => read_up_to(bytes_max, zstd::Decoder::new(bytes)?, charge),
        other => Err(unknown(other)),
    }
}

/// A reusable compressor for one codec. One batch can be split into thousands, and initializing LZ4 or zstd
/// costs more than compressing a few records.
pub struct Compressor(Encoder);

enum Encoder {
    None,
    Gzip,
    Snappy(Box<snap::raw::Encoder>),
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    Zstd(zstd::bulk::Compressor<'static>),
}

impl Compressor {
    /// Returns a compressor for `codec`.
    ///
    /// # Errors
    /// Returns an error if the codec is unknown.
    pub fn new(codec: i16) -> io::Result<Self> {
        Ok(Self(match codec {
            NONE => Encoder::None,
            GZIP => Encoder::Gzip,
            SNAPPY => Encoder::Snappy(Box::new(snap::raw::Encoder::new())),
            LZ4 => {
                // The Java client reads only independent blocks, and writes blocks of this size.
                let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
                Encoder::Lz4(Box::new(FrameEncoder::with_frame_info(info, Vec::new())))
            }
            ZSTD => Encoder::Zstd(zstd::bulk::Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL)?),
            other => return Err(unknown(other)),
        }))
    }

    /// Compresses the input, which must not be empty. `lz4_flex` cannot write an empty frame after another
    /// frame.
    ///
    /// # Errors
    /// Returns the error of the codec.
    pub fn compress(&mut self, uncompressed: Vec<u8>) -> io::Result<Vec<u8>> {
        match &mut self.0 {
            Encoder::None => Ok(uncompressed),
            Encoder::Gzip => {
                let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&uncompressed)?;
                encoder.finish()
            }
            Encoder::Snappy(encoder) => to_xerial(encoder, &uncompressed),
            Encoder::Lz4(encoder) => {
                encoder.write_all(&uncompressed)?;
                // Without this, the header of a single block would get the content size, which the Java client never writes.
                encoder.flush()?;
                encoder.try_finish()?;
                Ok(std::mem::take(encoder.get_mut()))
            }
            Encoder::Zstd(compressor) => compressor.compress(&uncompressed),
        }
    }
}

fn unknown(codec: i16) -> io::Error {
    io::Error::other(format!("unknown compression codec {codec}"))
}

fn too_large(bytes_max: usize) -> io::Error {
    io::Error::other(format!("more than {bytes_max} bytes uncompressed"))
}

fn read_up_to(bytes_max: usize, reader: impl Read, charge: &mut Charge) -> io::Result<Vec<u8>> {
    let (mut reader, mut uncompressed) = (reader.take(bytes_max as u64 + 1), Vec::new());
    while reader.by_ref().take(STEP_BYTES as u64).read_to_end(&mut uncompressed)? == STEP_BYTES {
        charge.cover(uncompressed.len() + STEP_BYTES);
    }
    if uncompressed.len() > bytes_max { Err(too_large(bytes_max)) } else { Ok(uncompressed) }
}

/// Decompresses snappy in the xerial framing (Java client) if its magic is present, or else as one unframed
/// block (librdkafka).
fn snappy(bytes_max: usize, bytes: &[u8], charge: &mut Charge) -> io::Result<Vec<u8>> {
    let mut uncompressed = Vec::new();
    if !bytes.starts_with(&XERIAL_HEADER[..XERIAL_MAGIC_BYTES]) {
        add_snappy_block(bytes_max, &mut uncompressed, bytes, charge)?;
        return Ok(uncompressed);
    }
    let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let mut rest = bytes.get(XERIAL_HEADER.len()..).ok_or_else(truncated)?;
    while !rest.is_empty() {
        let (length, remaining) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
        let length = u32::from_be_bytes(*length) as usize;
        add_snappy_block(
            bytes_max,
            &mut uncompressed,
            remaining.get(..length).ok_or_else(truncated)?,
            charge,
        )?;
        rest = &remaining[length..];
    }
    Ok(uncompressed)
}

fn add_snappy_block(
    bytes_max: usize,
    uncompressed: &mut Vec<u8>,
    block: &[u8],
    charge: &mut Charge,
) -> io::Result<()> {
    let claimed = snap::raw::decompress_len(block)?;
    if claimed > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(io::Error::other(format!(
            "a snappy block of {} bytes claims an uncompressed size of {claimed} bytes",
            block.len()
        )));
    }
    let start = uncompressed.len();
    if start + claimed > bytes_max {
        return Err(too_large(bytes_max));
    }
    charge.cover(start + claimed);
    uncompressed.resize(start + claimed, 0);
    let written = snap::raw::Decoder::new().decompress(block, &mut uncompressed[start..])?;
    uncompressed.truncate(start + written);
    Ok(())
}

fn to_xerial(encoder: &mut snap::raw::Encoder, uncompressed: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = XERIAL_HEADER.to_vec();
    for block in uncompressed.chunks(XERIAL_BLOCK_BYTES) {
        let block = encoder.compress_vec(block)?;
        out.extend_from_slice(&(block.len() as u32).to_be_bytes());
        out.extend_from_slice(&block);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CODECS: [i16; 4] = [GZIP, SNAPPY, LZ4, ZSTD];

    fn decompress(codec: i16, bytes: &[u8]) -> io::Result<Vec<u8>> {
        decompress_up_to(UNCOMPRESSED_BYTES_MAX, codec, bytes, &mut Charge::new())
    }

    fn text(bytes: usize) -> Vec<u8> {
        (0..bytes).map(|i| b'a' + (i * i % 23) as u8).collect()
    }

    fn compress(codec: i16, uncompressed: &[u8]) -> io::Result<Vec<u8>> {
        Compressor::new(codec)?.compress(uncompressed.to_vec())
    }

    #[test]
    fn a_compressor_keeps_no_state_between_calls() {
        for codec in CODECS {
            let mut compressor = Compressor::new(codec).expect("known");
            for bytes in [300, 1, 70_000, 300] {
                let compressed = compressor.compress(text(bytes)).expect("compresses");
                assert_eq!(
                    compressed,
                    compress(codec, &text(bytes)).expect("compresses"),
                    "codec {codec}, {bytes} bytes"
                );
                assert_eq!(decompress(codec, &compressed).expect("decompresses"), text(bytes));
            }
        }
    }

    #[test]
    fn every_codec_round_trips() {
        for codec in CODECS {
            // The sizes are one byte, less than one block, and several blocks of every codec.
            for bytes in [1, 5_000, 200_000] {
                let uncompressed = text(bytes);
                let compressed = compress(codec, &uncompressed).expect("compresses");
                assert_eq!(
                    decompress(codec, &compressed).expect("decompresses"),
                    uncompressed,
                    "codec {codec}, {bytes} bytes"
                );
            }
        }
    }

    #[test]
    fn output_of_other_encoders_is_decompressed() {
        let uncompressed = text(150_000);
        let bare = snap::raw::Encoder::new().compress_vec(&uncompressed).expect("compresses");
        assert_eq!(decompress(SNAPPY, &bare).expect("a bare block"), uncompressed);
        let members = [compress(GZIP, &uncompressed[..70_000]), compress(GZIP, &uncompressed[70_000..])];
        let members = members.map(|m| m.expect("compresses")).concat();
        assert_eq!(decompress(GZIP, &members).expect("two members"), uncompressed);
        let info = FrameInfo::new()
            .block_mode(BlockMode::Linked)
            .block_size(BlockSize::Max64KB)
            .block_checksums(true)
            .content_checksum(true);
        let mut linked = FrameEncoder::with_frame_info(info, Vec::new());
        linked.write_all(&uncompressed).expect("compresses");
        let linked = linked.finish().expect("compresses");
        assert_eq!(decompress(LZ4, &linked).expect("linked blocks"), uncompressed);
        let level = ruzstd::encoding::CompressionLevel::Fastest;
        let compressed = ruzstd::encoding::compress_to_vec(&uncompressed[..], level);
        assert_eq!(decompress(ZSTD, &compressed).expect("output of another encoder"), uncompressed);
    }

    /// Snappy must have the header of xerial's `SnappyOutputStream`. LZ4 must have independent blocks, which
    /// the Java client and librdkafka can read.
    #[test]
    fn output_has_the_same_header_as_the_java_client() {
        let compressed = |codec| compress(codec, &text(40_000)).expect("compresses");
        assert_eq!(compressed(SNAPPY)[..16], *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
        assert_eq!(compressed(LZ4)[..6], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40]);
        assert_eq!(compressed(GZIP)[..3], [0x1f, 0x8b, 8]);
        assert_eq!(compressed(ZSTD)[..4], [0x28, 0xb5, 0x2f, 0xfd]);
    }

    #[test]
    fn every_codec_enforces_the_size_limit() {
        let uncompressed = vec![0; 100_000];
        for codec in CODECS {
            let compressed = compress(codec, &uncompressed).expect("compresses");
            assert_eq!(
                decompress_up_to(uncompressed.len(), codec, &compressed, &mut Charge::new())
                    .expect("just fits"),
                uncompressed
            );
            let error = decompress_up_to(uncompressed.len() - 1, codec, &compressed, &mut Charge::new())
                .expect_err("one too many");
            assert_eq!(error.to_string(), "more than 99999 bytes uncompressed", "codec {codec}");
        }
    }

    #[test]
    fn an_impossible_snappy_size_is_rejected_before_allocating() {
        // The block claims an uncompressed size of 128 MiB.
        let forged = [0x80, 0x80, 0x80, 0x40, 0, 0];
        let error = decompress(SNAPPY, &forged).expect_err("an impossible size");
        assert_eq!(
            error.to_string(),
            "a snappy block of 6 bytes claims an uncompressed size of 134217728 bytes"
        );
        // Zeros give the highest ratio that snappy can really reach.
        let zeros = snap::raw::Encoder::new().compress_vec(&vec![0; 1 << 20]).expect("compresses");
        assert_eq!(decompress(SNAPPY, &zeros).expect("decompresses").len(), 1 << 20);
    }

    #[test]
    fn a_codec_that_does_not_exist_is_an_error() {
        for codec in 5..8 {
            assert!(decompress(codec, b"").is_err() && compress(codec, b"").is_err());
        }
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(codec in 1i16..5, bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decompress(codec, &bytes);
        }

        #[test]
        fn corrupted_input_never_panics(
            codec in 1i16..5,
            size in 1usize..3_000,
            damages in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut compressed = compress(codec, &text(size)).expect("compresses");
            for (at, byte) in damages {
                let at = at.index(compressed.len());
                compressed[at] = byte;
            }
            let _ = decompress(codec, &compressed);
            let _ = decompress(codec, &compressed[..cut.index(compressed.len())]);
        }
    }
}
