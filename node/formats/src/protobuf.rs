//! Reads the fields of protobuf messages, without schema and without copying them.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{body::ChunkReader, json::BodySpan};

/// Bytes in front of each message of gRPC: whether it is compressed, and its length.
pub(super) const FRAME_HEAD_BYTES: usize = 5;

/// Most fields of one message that are read.
const FIELDS_MAX: usize = 4096;

/// A field of a message: a number, or the span of its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value {
    Number(u64),
    Bytes(BodySpan),
    /// Of four or eight bytes.
    Fixed,
}

/// A protobuf message within a body.
pub(super) struct ProtobufMessage<'a> {
    body: ChunkReader<'a>,
    at: u64,
    end: u64,
}

impl<'a> ProtobufMessage<'a> {
    /// The message at `span` of `chunks`.
    pub(super) fn new(chunks: &'a [Bytes], span: BodySpan) -> Self {
        Self { body: ChunkReader::new(chunks), at: span.start, end: span.end }
    }

    /// The message of a whole gRPC request. `None` if it is compressed, or incomplete.
    pub(super) fn framed(chunks: &'a [Bytes]) -> Option<Self> {
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let mut message = Self::new(chunks, BodySpan { start: 0, end: length });
        let mut head = [0; FRAME_HEAD_BYTES];
        for byte in &mut head {
            *byte = message.byte()?;
        }
        let [0, length @ ..] = head else { return None };
        let end = message.at + u64::from(u32::from_be_bytes(length));
        (end <= message.end).then_some(Self { end, ..message })
    }

    /// Passes each field's number and value to `take`. `None` if it is no protobuf message.
    pub(super) fn fields(mut self, mut take: impl FnMut(u64, Value)) -> Option<()> {
        for _ in 0..FIELDS_MAX {
            if self.end <= self.at {
                return Some(());
            }
            let tag = self.varint()?;
            let value = match tag & 7 {
                0 => Value::Number(self.varint()?),
                2 => {
                    let length = self.varint()?;
                    let start = self.at;
                    self.skip(length)?;
                    Value::Bytes(BodySpan { start, end: self.at })
                }
                1 => self.skip(8).map(|()| Value::Fixed)?,
                5 => self.skip(4).map(|()| Value::Fixed)?,
                _ => return None,
            };
            take(tag >> 3, value);
        }
        None
    }

    /// The last field of bytes with this number.
    pub(super) fn bytes_field(self, wanted: u64) -> Option<BodySpan> {
        let mut found = None;
        self.fields(|number, value| {
            if let (true, Value::Bytes(span)) = (number == wanted, value) {
                found = Some(span);
            }
        })?;
        found
    }

    fn skip(&mut self, bytes: u64) -> Option<()> {
        self.at = self.at.checked_add(bytes).filter(|at| *at <= self.end)?;
        Some(())
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        let span = BodySpan { start: self.at, end: self.at + 1 };
        self.skip(1)?;
        let mut read = None;
        let _ = self.body.read(span, |raw| {
            read = raw.first().copied();
            ControlFlow::Break(())
        });
        read
    }
}
