//! Reads byte ranges (spans) of an HTTP body that is kept as the chunks in which it arrived.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::json::BodySpan;

/// A callback that receives text piece by piece, and returns `Break` to stop early.
pub(super) trait TextSink: FnMut(&[u8]) -> ControlFlow<()> {}

impl<F: FnMut(&[u8]) -> ControlFlow<()>> TextSink for F {}

/// Reads spans from a list of chunks. Reading them in ascending order takes one pass over the
/// chunks.
pub(super) struct ChunkReader<'a> {
    chunks: &'a [Bytes],
    /// The chunk in which the last span began, and its offset in the body.
    index: usize,
    chunk_start: u64,
}

impl<'a> ChunkReader<'a> {
    pub(super) fn new(chunks: &'a [Bytes]) -> Self {
        Self { chunks, index: 0, chunk_start: 0 }
    }

    /// Passes the bytes of `span` to `sink`, one slice per chunk, until `sink` breaks. The span is
    /// clamped to the body.
    pub(super) fn read(
        &mut self,
        span: BodySpan,
        mut sink: impl FnMut(&'a [u8]) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        // A message's role may follow its content. Starting over each time would be quadratic.
        while span.start < self.chunk_start {
            self.index -= 1;
            self.chunk_start -= self.chunks.get(self.index).map_or(0, Bytes::len) as u64;
        }
        while let Some(chunk) = self.chunks.get(self.index) {
            let end = self.chunk_start + chunk.len() as u64;
            if span.start < end {
                break;
            }
            self.chunk_start = end;
            self.index += 1;
        }
        let mut chunk_start = self.chunk_start;
        for chunk in self.chunks.get(self.index..).unwrap_or_default() {
            if span.end <= chunk_start {
                break;
            }
            let from = clamp(span.start.saturating_sub(chunk_start), chunk.len());
            let to = clamp(span.end - chunk_start, chunk.len());
            if let Some(slice) = chunk.get(from..to)
                && !slice.is_empty()
            {
                sink(slice)?;
            }
            chunk_start += chunk.len() as u64;
        }
        ControlFlow::Continue(())
    }

    /// Passes all bytes of `span` to `visit`, one slice per chunk.
    pub(super) fn for_each(&mut self, span: BodySpan, mut visit: impl FnMut(&'a [u8])) {
        let _ = self.read(span, |raw| {
            visit(raw);
            ControlFlow::Continue(())
        });
    }

    pub(super) fn copy(&mut self, span: BodySpan) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.for_each(span, |raw| bytes.extend_from_slice(raw));
        bytes
    }
}

/// Clamps `offset` to an index into a chunk of `length` bytes.
pub(super) fn clamp(offset: u64, length: usize) -> usize {
    usize::try_from(offset).unwrap_or(length).min(length)
}
