//! The chunks of bodies, each in the message that carries it.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use convoy_proto::ext_proc::{HttpBody, ProcessingRequest, processing_request::Request as Part};
use prost::Message;

use super::{grpc, settings::ClientProtocol};

/// A body chunk as it is sent, and the part of it that comes back.
#[derive(Clone, Debug)]
pub(super) struct BodyPiece {
    /// With gRPC's prefix.
    pub(super) message: Bytes,
    pub(super) body: Bytes,
}

/// The chunks of a body, one of which may be the request's own.
#[derive(Clone, Debug)]
pub(super) struct BodyPieces<'a> {
    pub(super) shared: Cow<'a, [BodyPiece]>,
    pub(super) own: Option<(usize, BodyPiece)>,
}

impl<'a> From<&'a [BodyPiece]> for BodyPieces<'a> {
    fn from(pieces: &'a [BodyPiece]) -> Self {
        Self { shared: Cow::Borrowed(pieces), own: None }
    }
}

impl From<Vec<BodyPiece>> for BodyPieces<'_> {
    fn from(pieces: Vec<BodyPiece>) -> Self {
        Self { shared: Cow::Owned(pieces), own: None }
    }
}

impl BodyPieces<'_> {
    pub(super) fn get(&self, nth: usize) -> Option<&BodyPiece> {
        match &self.own {
            Some((at, own)) if *at == nth => Some(own),
            Some(_) | None => self.shared.get(nth),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &BodyPiece> {
        (0..).map_while(|nth| self.get(nth))
    }

    pub(super) fn len(&self) -> usize {
        self.shared.len()
    }
}

impl BodyPiece {
    /// The messages of a body, ended as Envoy ends one from a side that `speaks` this protocol.
    pub(super) fn all<'a>(
        part: fn(HttpBody) -> Part,
        bodies: impl Iterator<Item = &'a [u8]>,
        speaks: ClientProtocol,
    ) -> Vec<Self> {
        let end: Option<&[u8]> = match speaks {
            ClientProtocol::Http1 => Some(&[]),
            ClientProtocol::Http2 => None,
        };
        let mut bodies = bodies.chain(end).peekable();
        let mut pieces = Vec::new();
        while let Some(body) = bodies.next() {
            pieces.push(Self::new(part, body, bodies.peek().is_none()));
        }
        pieces
    }

    fn new(part: fn(HttpBody) -> Part, body: &[u8], end_of_stream: bool) -> Self {
        let body = Bytes::copy_from_slice(body);
        let length = body.len();
        let message = framed(&ProcessingRequest {
            request: Some(part(HttpBody { body, end_of_stream, ..HttpBody::default() })),
            ..ProcessingRequest::default()
        });
        // Only the flag, two bytes, follows the body.
        let end = message.len() - if end_of_stream { 2 } else { 0 };
        let body = message.slice(end - length..end);
        Self { message, body }
    }

    /// The same with other bytes at `at` of its body.
    pub(super) fn overwritten(&self, at: usize, with: &[u8]) -> Self {
        let body_at = self.body.as_ptr().addr() - self.message.as_ptr().addr();
        let message = overwritten(&self.message, body_at + at, with);
        let body = message.slice(body_at..body_at + self.body.len());
        Self { message, body }
    }
}

pub(super) fn overwritten(message: &Bytes, at: usize, with: &[u8]) -> Bytes {
    let mut bytes = BytesMut::from(message.as_ref());
    if let Some(place) = bytes.get_mut(at..at + with.len()) {
        place.copy_from_slice(with);
    }
    bytes.freeze()
}

pub(super) fn framed(message: &ProcessingRequest) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(grpc::PREFIX_BYTES + length);
    bytes.extend_from_slice(&grpc::prefix(length));
    message.encode(&mut bytes).expect("the buffer grows");
    bytes.freeze()
}
