//! The server side of HTTP/2 without I/O, with gRPC's message framing on top.
//!
//! This is our own implementation and not a library, because most of the CPU time is spent here: a
//! response streams as thousands of small messages, each one DATA frame in and one out. The owner
//! of the socket reads once, passes the bytes to [`Connection::receive`], answers each event, and
//! writes all answers at once. There are no tasks, wakers or shared streams in between; a message
//! received whole is a slice of the read buffer, and a small answer is appended to one buffer.
//!
//! Covers the parts of RFC 9113 and RFC 7541 that a gRPC server needs. Priorities are parsed and
//! ignored; there is no server push and no message compression.
//!
//! Frames for a stream that has ended are dropped silently, since they may have been in flight.
//! [`Limits`] bounds everything that a client can make grow.

mod connection;

pub use connection::{Cause, Connection, Event};

mod streams;

mod stream_id;

pub use stream_id::StreamId;

mod head;

pub use head::RequestHead;

mod grpc;

pub use error::{ConnectionError, ErrorCode, SendError, Status, StreamFault};

mod outbound;

mod rope;

mod hpack;

pub use hpack::{Field, HpackError};

mod frame;

mod limits;

pub use limits::Limits;

mod error;

pub mod budget;
