//! Finds the id of an answer of `OpenAI`'s responses, by which later requests continue it.

use memchr::{memchr, memmem};

/// A longer string is not taken for an id.
const ID_BYTES_MAX: usize = 256;

/// The id that an answer begins with, in one body or in the first event of a stream. `None` if `chunk`, which is the
/// answer's first, does not have it whole.
pub fn response_id(chunk: &[u8]) -> Option<&str> {
    let start = memmem::find(chunk, b"\"resp_")? + 1;
    let rest = chunk.get(start..)?;
    let id = rest.get(..memchr(b'"', rest)?).filter(|id| id.len() <= ID_BYTES_MAX)?;
    std::str::from_utf8(id).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_that_of_the_answer_itself() {
        let rows = [
            (r#"{"id":"resp_1","previous_response_id":"resp_0"}"#, Some("resp_1")),
            ("data: {\"response\":{\"id\": \"resp_1\",\"created_at\":1}}\n\n", Some("resp_1")),
            (r#"{"id":"resp_"#, None),
            (r#"{"error":{"message":"resp"}}"#, None),
        ];
        for (chunk, expected) in rows {
            assert_eq!(response_id(chunk.as_bytes()), expected, "{chunk}");
        }
    }
}
