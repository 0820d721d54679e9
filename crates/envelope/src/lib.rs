//! The wire format of events: metadata, headers, subjects and deterministic ids.
//!
//! This crate is a part of the runtime and `meshctl`, and has no stable interface of its own.
//!
//! An event's body is a plain JSON object. Its [`Metadata`] travels as CloudEvents attributes in NATS headers. The
//! [`Subject`] repeats the type and the bucket of the key, so that routing and permissions never read a message. Live
//! delivery, redrive, replay and tools all use the same [`decode`] and [`encode`].

mod context;
mod decode;
mod encode;
mod event;
mod fingerprint;
mod foreign;
pub mod headers;
pub mod ids;
pub mod json;
mod limits;
mod metadata;
mod number;
mod percent;
pub mod profile;
mod subject;
#[doc(hidden)]
#[cfg(feature = "text-files")]
pub mod text;
mod timestamp;

pub use context::{ContextError, ContextKey, FlowContext};
pub use decode::{DecodeError, RawMessage, decode, decode_peeked, peek, peek_stored};
pub use encode::{EncodeError, encode_body};
pub use event::{Event, EventType, EventTypeError, Lift, Older, Twin, encode, event_type, is_token};
pub use fingerprint::fingerprint;
pub use limits::{
    BODY_BYTES_MAX, CONTEXT_BYTES_MAX, CONTEXT_VALUES_MAX, DEPTH_MAX, HEADERS_BYTES_MAX, HEADERS_RESERVED_BYTES,
    HOPS_MAX, INTEGER_MAX, KEY_BYTES_MAX, MESSAGE_BYTES_MAX,
};
pub use metadata::{HeaderError, Metadata, TraceContext};
pub use percent::DecodeValueError;
pub use profile::{ProfileError, Violation};
pub use subject::{BUCKETS, Subject, SubjectError, bucket, subject};
pub use timestamp::{Timestamp, TimestampError};
