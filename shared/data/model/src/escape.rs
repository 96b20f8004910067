//! Escapes label names for places that do not support UTF-8 names, such as paths of URLs: `my.label` becomes `U__my_2e_label`.

use std::fmt::Write as _;

const PREFIX: &str = "U__";

/// Returns a name with only letters, digits, `_` and `:`. Names that need no escaping are returned unchanged. Others get the prefix
/// `U__`, `_` becomes `__`, and any other character becomes its code point in hexadecimal between underscores.
pub fn escape_name(name: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    if name.starts_with(|c: char| plain(c) && !c.is_ascii_digit()) && name.chars().all(plain) {
        return name.to_owned();
    }
    let mut out = PREFIX.to_owned();
    for (i, c) in name.chars().enumerate() {
        match c {
            '_' => out.push_str("__"),
            c if plain(c) && !(i == 0 && c.is_ascii_digit()) => out.push(c),
            c => {
                let _ = write!(out, "_{:x}_", c as u32);
            }
        }
    }
    out
}

/// Reverts [`escape_name`]. A name that is not escaped, or not correctly, is returned unchanged.
pub fn unescape_name(name: &str) -> String {
    name.strip_prefix(PREFIX).and_then(unescape).unwrap_or_else(|| name.to_owned())
}

fn unescape(mut rest: &str) -> Option<String> {
    let mut out = String::with_capacity(rest.len());
    while let Some((plain, escaped)) = rest.split_once('_') {
        out.push_str(plain);
        let (code, tail) = escaped.split_once('_')?;
        out.push(match code {
            "" => '_',
            code if code.len() <= 6 && code.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                char::from_u32(u32::from_str_radix(code, 16).ok()?)?
            }
            _ => return None,
        });
        rest = tail;
    }
    out.push_str(rest);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_names_that_need_it_are_escaped() {
        for (name, escaped) in [
            ("job", "job"),
            ("a_b:c", "a_b:c"),
            ("my.label_x", "U__my_2e_label__x"),
            ("1st", "U___31_st"),
            ("ü", "U___fc_"),
        ] {
            assert_eq!(escape_name(name), escaped);
            assert_eq!(unescape_name(escaped), name);
        }
    }

    #[test]
    fn incorrectly_escaped_names_are_unchanged() {
        for name in ["U__a_", "U__a_2e", "U___xyz_", "U___d800_", "U___1234567_", "a_2e_b"] {
            assert_eq!(unescape_name(name), name);
        }
    }

    proptest! {
        #[test]
        fn every_name_can_be_unescaped(name in "\\PC{1,12}") {
            prop_assume!(!name.starts_with(PREFIX) || escape_name(&name) != name);
            prop_assert_eq!(unescape_name(&escape_name(&name)), name);
        }
    }
}
