//! Decompresses a copy of a response whose `content-encoding` is `gzip` or `deflate`.

use std::io::{self, Write};

use flate2::write::{MultiGzDecoder, ZlibDecoder};

/// A chunk may inflate a thousandfold, and other requests wait while it is scanned.
const INFLATED_BYTES_MAX: usize = 8 << 20;

pub(super) enum Inflater {
    Gzip(MultiGzDecoder<Vec<u8>>),
    Deflate(ZlibDecoder<Vec<u8>>),
}

impl Inflater {
    pub(super) fn for_encoding(encoding: &str) -> Option<Self> {
        let is = |name: &str| encoding.eq_ignore_ascii_case(name);
        if is("gzip") || is("x-gzip") {
            Some(Self::Gzip(MultiGzDecoder::new(Vec::new())))
        } else {
            is("deflate").then(|| Self::Deflate(ZlibDecoder::new(Vec::new())))
        }
    }

    /// Passes the text of `chunk` to `sink`, piece by piece. Fails if it is corrupt or too long.
    pub(super) fn feed(&mut self, mut chunk: &[u8], mut sink: impl FnMut(&[u8])) -> io::Result<()> {
        let mut inflated_bytes = 0;
        while !chunk.is_empty() {
            let consumed = self.decoder().write(chunk)?;
            chunk = chunk.get(consumed..).unwrap_or_default();
            self.decoder().flush()?;
            let text = self.text();
            inflated_bytes += text.len();
            sink(text);
            text.clear();
            if consumed == 0 || inflated_bytes > INFLATED_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        Ok(())
    }

    fn decoder(&mut self) -> &mut dyn Write {
        match self {
            Self::Gzip(decoder) => decoder,
            Self::Deflate(decoder) => decoder,
        }
    }

    fn text(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Gzip(decoder) => decoder.get_mut(),
            Self::Deflate(decoder) => decoder.get_mut(),
        }
    }
}
