//! Streaming parsers for inference requests and responses: one pass, no I/O and no JSON tree.
//!
//! The caller feeds a request's body to a [`Scanner`] as it arrives, and keeps the chunks. The
//! resulting [`ScannedRequest`] holds what the pick needs, and the spans of the prompt within the
//! chunks. [`Prompts::read`] then streams the prompt's canonical text (the normalized bytes that
//! are hashed for prefix matching) to the hasher without materializing it.
//!
//! [`ResponseScanner`] counts the tokens in the model server's response, and [`ErrorFormat`]
//! formats a rejection as an error object of the client's API.

mod api;
mod body;
mod canonical;
mod errors;
mod json;
mod names;
mod protobuf;
mod request;
mod response;

pub use api::Api;
pub use canonical::{PIECES_MAX, PieceSource, Prompts};
pub use errors::ErrorFormat;
pub use json::{BodySpan, SyntaxError};
pub use request::{BodyEncoding, BodyError, Model, ScannedRequest, Scanner, UnparsedReason};
pub use response::{
    ResponseError, ResponseFormat, ResponseScanner, ResponseTotals, ScannedChunk, Usage,
    response_id,
};
