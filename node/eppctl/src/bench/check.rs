//! Checks the picker's answers on one stream against what was sent.
//!
//! It uses the generated types alone, and shares no code with the picker.

use std::net::SocketAddr;

use convoy_proto::{
    base::HeaderValueOption,
    ext_proc::{
        BodyResponse, HeadersResponse, ImmediateResponse, ProcessingResponse, StreamedBodyResponse,
        body_mutation::Mutation, processing_response::Response,
    },
};
use prost_types::value::Kind;

use super::{
    fault::{ExchangeFault, ExchangePart},
    pieces::BodyPieces,
};

const DESTINATION: &str = "x-gateway-destination-endpoint";
const LB_NAMESPACE: &str = "envoy.lb";

/// The part of a refusal's text that is kept.
const REFUSAL_BYTES_MAX: usize = 200;

/// The state of the picker's answers so far.
#[derive(Debug)]
pub(super) struct Checker<'a> {
    pick: Option<String>,
    request: Echo<'a>,
    answer_headers: bool,
    answer: Echo<'a>,
}

/// What a message contained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MessageSummary {
    /// It was the answer to the request's headers.
    pub(super) picked: bool,
    /// Chunks of the response's body that have come back with it.
    pub(super) answer_chunks: usize,
}

impl<'a> Checker<'a> {
    pub(super) fn new(request: BodyPieces<'a>, answer: BodyPieces<'a>) -> Self {
        Self {
            pick: None,
            request: Echo::new(ExchangePart::RequestBody, request),
            answer_headers: false,
            answer: Echo::new(ExchangePart::ResponseBody, answer),
        }
    }

    /// The endpoint that was picked.
    pub(super) fn pick(&self) -> Option<&str> {
        self.pick.as_deref()
    }

    /// The request's headers are answered, and its body has come back.
    pub(super) fn is_request_answered(&self) -> bool {
        self.pick.is_some() && self.request.ended
    }

    /// A part of the response has come back.
    pub(super) fn has_answer_begun(&self) -> bool {
        self.answer_headers
    }

    /// All of the response has come back.
    pub(super) fn is_answer_answered(&self) -> bool {
        self.answer_headers && self.answer.ended
    }

    /// Checks the next message.
    pub(super) fn receive(
        &mut self,
        message: ProcessingResponse,
    ) -> Result<MessageSummary, ExchangeFault> {
        use ExchangePart as Part;
        const EARLY: &str = "came before that to the headers";
        const UNASKED: &str = "came, but none were sent";
        let out_of_order = |answered, when| Err(ExchangeFault::OutOfOrder { answered, when });
        match message.response {
            Some(Response::RequestHeaders(_)) if self.pick.is_some() => {
                out_of_order(Part::RequestHeaders, "came twice")
            }
            Some(Response::RequestHeaders(headers)) => {
                self.pick = Some(picked(&headers, message.dynamic_metadata.as_ref())?);
                Ok(MessageSummary { picked: true, answer_chunks: 0 })
            }
            Some(Response::RequestBody(_)) if self.pick.is_none() => {
                out_of_order(Part::RequestBody, EARLY)
            }
            Some(Response::RequestBody(body)) => {
                self.request.take(body)?;
                Ok(MessageSummary::default())
            }
            Some(Response::ResponseHeaders(_)) if !self.is_request_answered() => {
                out_of_order(Part::ResponseHeaders, "came amid the request")
            }
            Some(Response::ResponseHeaders(_)) if self.answer_headers => {
                out_of_order(Part::ResponseHeaders, "came twice")
            }
            Some(Response::ResponseHeaders(_)) => {
                self.answer_headers = true;
                Ok(MessageSummary::default())
            }
            Some(Response::ResponseBody(_)) if !self.answer_headers => {
                out_of_order(Part::ResponseBody, EARLY)
            }
            Some(Response::ResponseBody(body)) => {
                Ok(MessageSummary { picked: false, answer_chunks: self.answer.take(body)? })
            }
            Some(Response::RequestTrailers(_)) => out_of_order(Part::RequestTrailers, UNASKED),
            Some(Response::ResponseTrailers(_)) => out_of_order(Part::ResponseTrailers, UNASKED),
            Some(Response::ImmediateResponse(refusal)) => Err(refused(&refusal)),
            Some(Response::StreamedImmediateResponse(_)) => {
                Err(ExchangeFault::Refused { status: 0, body: "in pieces".to_owned() })
            }
            None => Err(ExchangeFault::Unreadable { cause: "it answers nothing".to_owned() }),
        }
    }
}

fn refused(refusal: &ImmediateResponse) -> ExchangeFault {
    let body = refusal.body.get(..REFUSAL_BYTES_MAX).unwrap_or(&refusal.body);
    ExchangeFault::Refused {
        status: refusal.status.as_ref().map_or(0, |status| status.code),
        body: String::from_utf8_lossy(body).into_owned(),
    }
}

/// The pick, which must be in the header, for most gateways, and in the metadata, for Istio.
fn picked(
    headers: &HeadersResponse,
    metadata: Option<&prost_types::Struct>,
) -> Result<String, ExchangeFault> {
    let mutation = headers.response.as_ref().and_then(|response| response.header_mutation.as_ref());
    let header = mutation
        .and_then(|mutation| mutation.set_headers.iter().find_map(destination))
        .ok_or(ExchangeFault::NoPickInHeader)?;
    let namespace = metadata.and_then(|metadata| metadata.fields.get(LB_NAMESPACE)?.kind.as_ref());
    let value = match namespace {
        Some(Kind::StructValue(fields)) => {
            fields.fields.get(DESTINATION).and_then(|value| value.kind.as_ref())
        }
        Some(_) | None => None,
    };
    let Some(Kind::StringValue(metadata)) = value else {
        return Err(ExchangeFault::NoPickInMetadata);
    };
    if header != metadata.as_bytes() {
        let header = String::from_utf8_lossy(header).into_owned();
        return Err(ExchangeFault::TwoPicks { header, metadata: metadata.clone() });
    }
    if metadata.split(',').any(|address| address.parse::<SocketAddr>().is_err()) {
        return Err(ExchangeFault::NoAddress { pick: metadata.clone() });
    }
    Ok(metadata.clone())
}

fn destination(option: &HeaderValueOption) -> Option<&[u8]> {
    let header = option.header.as_ref()?;
    if !header.key.eq_ignore_ascii_case(DESTINATION) {
        return None;
    }
    // Like Envoy: one of the two is set.
    Some(if header.raw_value.is_empty() { header.value.as_bytes() } else { &header.raw_value })
}

/// A body that must come back with the same bytes, in chunks of any size.
#[derive(Debug)]
struct Echo<'a> {
    part: ExchangePart,
    pieces: BodyPieces<'a>,
    /// The piece that is coming back, and how much of it is.
    nth: usize,
    offset: usize,
    /// Bytes before that piece.
    before: usize,
    ended: bool,
}

impl<'a> Echo<'a> {
    fn new(part: ExchangePart, pieces: BodyPieces<'a>) -> Self {
        Self { part, ended: pieces.len() == 0, pieces, nth: 0, offset: 0, before: 0 }
    }

    /// Returns how many pieces are whole with this.
    fn take(&mut self, answer: BodyResponse) -> Result<usize, ExchangeFault> {
        let chunk = streamed(answer).ok_or(ExchangeFault::NotStreamed { part: self.part })?;
        if self.ended {
            // Envoy takes a repeated end as long as it brings no bytes.
            return if chunk.body.is_empty() { Ok(0) } else { Err(self.wrong()) };
        }
        let mut whole = self.compare(&chunk.body)?;
        if chunk.end_of_stream {
            if self.pieces.get(self.nth).is_some_and(|piece| piece.body.is_empty()) {
                self.nth += 1;
                whole += 1;
            }
            if self.nth < self.pieces.len() {
                let (part, at) = (self.part, self.before + self.offset);
                let length = self.pieces.iter().map(|piece| piece.body.len()).sum();
                return Err(ExchangeFault::EndsEarly { part, at, length });
            }
            self.ended = true;
        }
        Ok(whole)
    }

    fn compare(&mut self, mut bytes: &[u8]) -> Result<usize, ExchangeFault> {
        let mut whole = 0;
        while !bytes.is_empty() {
            let Some(piece) = self.pieces.get(self.nth) else { return Err(self.wrong()) };
            let left = piece.body.get(self.offset..).unwrap_or_default();
            let count = left.len().min(bytes.len());
            let (head, tail) = bytes.split_at(count);
            if left.get(..count) != Some(head) {
                return Err(self.wrong());
            }
            bytes = tail;
            if count < left.len() {
                self.offset += count;
                continue;
            }
            self.before += piece.body.len();
            self.offset = 0;
            self.nth += 1;
            whole += 1;
        }
        Ok(whole)
    }

    fn wrong(&self) -> ExchangeFault {
        ExchangeFault::WrongEcho { part: self.part, at: self.before + self.offset }
    }
}

fn streamed(answer: BodyResponse) -> Option<StreamedBodyResponse> {
    match answer.response?.body_mutation?.mutation? {
        Mutation::StreamedResponse(chunk) => Some(chunk),
        Mutation::Body(_) | Mutation::ClearBody(_) => None,
    }
}

#[cfg(test)]
mod tests;
