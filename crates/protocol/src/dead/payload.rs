//! The body of a dead letter, truncated to fit a reply.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The body appears twice in a reply, and escaping can make the text six times as long. Both still fit into 1 MiB.
const SHOWN_BYTES_MAX: usize = 128 * 1024;

/// The beginning of a payload, and how long it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    /// The size of the whole body.
    #[serde(default)]
    pub payload_bytes: usize,
    /// Its first 128 KiB.
    pub payload_base64: String,
    /// The same as text, if the whole body is UTF-8.
    pub payload_text: Option<String>,
}

impl Payload {
    /// Truncates `payload` to fit a reply.
    #[must_use]
    pub fn of(payload: Vec<u8>) -> Self {
        let payload_bytes = payload.len();
        match String::from_utf8(payload) {
            Ok(mut text) => {
                text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
                Self { payload_bytes, payload_base64: STANDARD.encode(&text), payload_text: Some(text) }
            }
            Err(error) => {
                let mut bytes = error.into_bytes();
                bytes.truncate(SHOWN_BYTES_MAX);
                Self { payload_bytes, payload_base64: STANDARD.encode(bytes), payload_text: None }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_payload_is_shown_whole() {
        let text = Payload::of(b"{\"a\":1}".to_vec());
        assert_eq!((text.payload_bytes, text.payload_text.as_deref()), (7, Some("{\"a\":1}")));
        assert_eq!(text.payload_base64, "eyJhIjoxfQ==");
        let bytes = Payload::of(vec![0xff; 3]);
        assert_eq!((bytes.payload_bytes, &bytes.payload_base64[..], bytes.payload_text), (3, "////", None));
    }

    /// Uses the largest message that a server accepts, filled with the bytes that grow most when escaped.
    #[test]
    fn every_payload_fits_into_a_reply() {
        const MESSAGE_MAX: usize = 1024 * 1024;
        for byte in [0x01, b'"', b'x', 0xff] {
            let payload = Payload::of(vec![byte; MESSAGE_MAX]);
            assert_eq!(payload.payload_bytes, MESSAGE_MAX);
            let answer = serde_json::to_vec(&payload).unwrap().len();
            assert!(answer < MESSAGE_MAX - 64 * 1024, "{byte:#x}: {answer}");
        }
    }

    #[test]
    fn text_is_truncated_at_a_character_boundary() {
        let text = format!("x{}", "é".repeat(SHOWN_BYTES_MAX));
        let payload = Payload::of(text.into_bytes());
        let shown = payload.payload_text.unwrap();
        assert_eq!((payload.payload_bytes, shown.len()), (2 * SHOWN_BYTES_MAX + 1, SHOWN_BYTES_MAX - 1));
        assert_eq!(STANDARD.decode(payload.payload_base64).unwrap(), shown.as_bytes());
    }
}
