//! Brings OTLP in JSON into one spelling, and computes the memory that it needs. Protobuf's mapping also allows the names of the `.proto` files
//! as keys, and `null` for any field.

/// Upper bounds for the memory of a decoded object, of a list without its items, and of any other value, in bytes.
const OBJECT_BYTES: usize = 640;
const LIST_BYTES: usize = 640;
const VALUE_BYTES: usize = 64;

/// Returns the text with keys in camel case, and its memory in bytes when it is decoded. Keys whose value is `null` become empty, so that they
/// are ignored. All keys are names of fields, because attributes are lists. Invalid JSON stays invalid.
pub(super) fn normalise(mut json: &[u8]) -> (Vec<u8>, usize) {
    let mut out = Vec::with_capacity(json.len());
    let mut bytes = json.len();
    while let Some((&first, rest)) = json.split_first() {
        out.push(first);
        json = rest;
        match first {
            b'{' => bytes += OBJECT_BYTES,
            b'[' => bytes += LIST_BYTES,
            b',' => bytes += VALUE_BYTES,
            b'"' => {
                let mut is_escaped = false;
                let is_end = |byte: &u8| {
                    let is_end = *byte == b'"' && !is_escaped;
                    is_escaped = *byte == b'\\' && !is_escaped;
                    is_end
                };
                let Some(end) = rest.iter().position(is_end) else { break };
                let text = &rest[..end];
                let after = &rest[end + 1..];
                match after.trim_ascii_start().strip_prefix(b":") {
                    None => out.extend_from_slice(text),
                    Some(value) if value.trim_ascii_start().starts_with(b"null") => {}
                    Some(_) => push_camel_case(text, &mut out),
                }
                out.push(b'"');
                json = after;
            }
            _ => {}
        }
    }
    (out, bytes)
}

fn push_camel_case(key: &[u8], out: &mut Vec<u8>) {
    for (at, word) in key.split(|byte| *byte == b'_').enumerate() {
        out.extend(word.first().map(|first| if at == 0 { *first } else { first.to_ascii_uppercase() }));
        out.extend(word.iter().skip(1));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_keys_are_changed() {
        let (json, _) = super::normalise(br#"{"string_value" : "a_b\":\\", "data_points": null, "key": "c_d"}"#);
        assert_eq!(String::from_utf8(json).unwrap(), r#"{"stringValue" : "a_b\":\\", "": null, "key": "c_d"}"#);
    }
}
